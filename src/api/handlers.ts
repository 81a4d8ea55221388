/** Answers the calls of the API. */

import grpc, { type ServerWritableStream, type UntypedServiceImplementation } from '@grpc/grpc-js'
import type { Keyring } from '../core/admission/keyring.ts'
import type { Command } from '../core/event.ts'
import { type Prefix, parseInterface, parsePrefix } from '../core/ip/prefix.ts'
import type { Describe } from '../messages/catalogue.ts'
import type { Clock } from '../ports/clock.ts'
import type { Inspection } from '../ports/inspection.ts'
import type { Offers } from '../ports/offers.ts'
import type { Operator } from '../ports/operator.ts'
import type { Remote } from '../ports/remote.ts'
import type { Noted } from '../ports/telemetry.ts'
import type * as api from '../wire/proto/starling.ts'
import { accepted, answers, type Handlers, Refused } from './answer.ts'
import { clusterHealth } from './cluster-health.ts'
import { explainAddress } from './explain.ts'
import { explainNode, explainPrefix } from './explain-node.ts'
import { type AskHost, explainPath } from './explain-path.ts'
import type { FeatureApi } from './feature.ts'
import { askHostBy, askLeaseBy, endsOf } from './forward.ts'
import { inspectHost } from './inspect.ts'
import { type LastingCalls, rateLimit } from './lasting.ts'
import { addressOf, leaseHandlers } from './leases.ts'
import { readLinkNames } from './link-names.ts'
import {
  claimMessage,
  eventMessage,
  type LinkNames,
  peerMessage,
  routeMessage,
  statusMessage,
  statusView,
} from './views.ts'
import { convergenceWaits } from './wait.ts'
import { streamNotes } from './watchers.ts'

export interface HandlerParts {
  readonly operator: Operator
  readonly remote: Remote
  readonly inspection: Inspection
  readonly clock: Clock
  readonly inabilities: () => Promise<readonly api.InabilityMessage[]>
  /** The agent's settings, with secrets masked. */
  readonly settings: readonly api.SettingMessage[]
  /** Returns up to `count` of the latest notes, oldest first. */
  readonly recent: (count: number) => readonly Noted[]
  /** Reads the key file again. Returns an error message on failure. */
  readonly readKeyring: () => Keyring | string
  readonly describe: Describe
  readonly features: readonly FeatureApi[]
  readonly offers: Offers
}

export function operatorHandlers(
  parts: HandlerParts,
  lasting: LastingCalls,
  access: 'all' | 'read-only',
): UntypedServiceImplementation {
  const { operator, clock, inabilities, settings, recent, describe, features } = parts
  const converged = convergenceWaits(operator, clock)
  const status: Handlers['Status'] = async ({ wait, timeoutMs }, call) => {
    if (wait && !operator.view().convergence.converged) {
      const controller = lasting.start(call)
      await converged(Math.min(timeoutMs || 30_000, 3_600_000), controller.signal)
      controller.abort()
    }
    const view = await statusView(operator.view())
    const [links, lacks] = await Promise.all([
      // Interface names are only needed to describe routes that differ from the kernel's.
      view.convergence.kernelEqual ? (new Map() as LinkNames) : readLinkNames(),
      inabilities(),
    ])
    const base = {
      ...statusMessage(view, process.uptime() * 1_000, links, describe),
      inabilities: lacks,
    }
    return Object.assign(base, ...features.map((feature) => feature.status(view)))
  }
  const command = async (wanted: Command): Promise<api.CommandResponse> => {
    const { message, isUnconfirmed = false } = accepted(await operator.command(wanted))
    return { message, unconfirmed: isUnconfirmed }
  }

  const watch = lasting.stream(
    (call: ServerWritableStream<api.WatchRequest, api.EventMessage>, { signal }) => {
      // Send the headers immediately, so the caller knows that the subscription is active and no later event is missed.
      call.sendMetadata(new grpc.Metadata())
      signal.addEventListener('abort', streamNotes(parts, call, recent(call.request.last)))
    },
  )

  const handlers: Handlers = {
    ...leaseHandlers(operator),
    ...explainHandlers(parts),
    Status: status,
    ClusterHealth: () => clusterHealth(operator),
    Claims: async () => ({ claims: operator.view().claims.map(claimMessage) }),
    Routes: async () => {
      const links = await readLinkNames()
      const { routes, phase } = operator.view()
      return { routes: routes.map((route) => routeMessage(route, phase, links)) }
    },
    Peers: async () => ({ peers: operator.view().nodes.map(peerMessage) }),
    Announce: async (request) => command({ type: 'announce', prefix: prefixOf(request) }),
    Withdraw: async (request) => command({ type: 'withdraw', prefix: prefixOf(request) }),
    Leave: ({ force }) => command({ type: 'leave', force }),
    Evict: ({ node }) => command({ type: 'evict', node }),
    InstallCertificate: ({ papers: credentials }) =>
      command({
        type: 'install',
        credentials: credentials.slice(0, credentialsMax).map((bytes) => new Uint8Array(bytes)),
      }),
    ReloadKey: async () => {
      const keyring = parts.readKeyring()
      if (typeof keyring === 'string') throw new Refused('unreadable', keyring)
      return command({ type: 'switch-key', keyring })
    },
    Purge: () => command({ type: 'purge' }),
    Resync: () => command({ type: 'resync' }),
    Events: async ({ last }) => ({
      events: recent(last || Number.POSITIVE_INFINITY).map((noted) =>
        eventMessage(noted, describe),
      ),
    }),
    Settings: async () => ({ settings }),
  }
  const permitted = Object.entries(handlers).map(([name, handle]) => [
    name,
    access === 'all' || reading.has(name) ? handle : refuse,
  ])
  const added = features.flatMap(({ calls, changing = [] }) =>
    Object.entries(calls(parts)).map(([name, handle]) => [
      name,
      access === 'all' || !changing.some((each) => each === name) ? handle : refuse,
    ]),
  )
  return { ...answers(Object.fromEntries([...permitted, ...added])), Watch: watch }
}

/** The maximum number of credentials per call, because each credential requires a signature check. */
const credentialsMax = 64

/** The rate limit for local explain calls, which may spawn processes and wait for neighbour resolution. */
const explaining = { burst: 8, perSecond: 4, waiting: 8 } as const

function explainHandlers({ operator, remote, inspection, clock }: HandlerParts) {
  const askLease = askLeaseBy(remote)
  const askHost = askHostBy(remote)
  const turn = rateLimit(explaining, clock)
  const ask: AskHost = (node, ends) => {
    const view = operator.view()
    return node.origin === view.self ? inspectHost(view, inspection, ends) : askHost(node, ends)
  }
  return {
    Explain: async ({ address }) => {
      await turn()
      return explainAddress(operator, addressOf(address), { askLease, inspection })
    },
    ExplainPrefix: async (request) =>
      explainPrefix(operator.view(), prefixOf(request), await readLinkNames()),
    ExplainNode: async ({ node }) => explainNode(operator.view(), node, await readLinkNames()),
    ExplainPath: async (request) => {
      await turn()
      return explainPath(operator.view(), endsOf(request), ask)
    },
    Inspect: async (request) => {
      await turn()
      return inspectHost(operator.view(), inspection, endsOf(request))
    },
  } satisfies Partial<Handlers>
}

/** The unary calls that the read-only socket allows. Any call added later is refused until it is listed here. */
const reading: ReadonlySet<string> = new Set([
  ...['Status', 'ClusterHealth', 'Claims', 'Routes', 'Peers', 'Leases', 'Events', 'Settings'],
  ...['Explain', 'ExplainPrefix', 'ExplainNode', 'ExplainPath', 'Inspect'],
])

async function refuse(): Promise<never> {
  const message = 'this socket is read-only: use the main socket, as root or in socketGroup'
  throw new Refused('read-only', message)
}

export function prefixOf({ prefix }: { readonly prefix: string }): Prefix {
  const parsed = parsePrefix(prefix)
  if (parsed) return parsed
  const canonical = parseInterface(prefix)?.prefix.text
  throw new Refused(
    'invalid-prefix',
    canonical
      ? `${prefix} has host bits set: write ${canonical}`
      : `${JSON.stringify(prefix)} is not a prefix: write address/length`,
  )
}
