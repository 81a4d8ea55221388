/** Implements the calls of the agent's gRPC API. */

import grpc, { type ServerWritableStream, type UntypedServiceImplementation } from '@grpc/grpc-js'
import type { Keyring } from '../core/admission/keyring.ts'
import type { AgentCommand } from '../core/event.ts'
import { type Prefix, parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import type { LogNoteFormatter } from '../messages/catalogue.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'
import type { HostInspector } from '../ports/inspection.ts'
import type { ApisOfferedByFeatures } from '../ports/offers.ts'
import type { PeerRpc } from '../ports/peer-rpc.ts'
import type { TimestampedLogNote } from '../ports/telemetry.ts'
import type * as api from '../wire/proto/starling.ts'
import { createRateLimiter, type LongRunningCalls } from './call-limits.ts'
import { queryClusterHealth } from './cluster-health.ts'
import { explainAddress } from './explain.ts'
import { explainNode, explainPrefix } from './explain-node.ts'
import { explainPath, type FlowInspector } from './explain-path.ts'
import type { FeatureApi } from './feature.ts'
import { createFlowInspector, createRemoteLeaseLookup, parseFlow } from './forward.ts'
import {
  type CallHandlers,
  CallRefusedError,
  toGrpcHandlers,
  unwrapCommandResult,
} from './grpc-handlers.ts'
import { traceFlowOnThisHost } from './inspect.ts'
import { leaseHandlers, parseAddressFromRequest } from './leases.ts'
import { readLinkNames } from './link-names.ts'
import {
  type LinkNamesByIndex,
  snapshotForStatus,
  toClaimInfo,
  toEventInfo,
  toPeerInfo,
  toRouteInfo,
  toStatusResponse,
} from './views.ts'
import { createConvergenceWaiter } from './wait.ts'
import { streamLogNotes } from './watchers.ts'

export interface HandlerDeps {
  readonly operator: AgentControl
  readonly remote: PeerRpc
  readonly inspection: HostInspector
  readonly clock: Clock
  readonly inabilities: () => Promise<readonly api.MissingPrivilegeInfo[]>
  /** The agent's settings, with secrets masked. */
  readonly settings: readonly api.SettingInfo[]
  /** Returns up to `count` of the agent's latest log events ("notes"), oldest first. */
  readonly recent: (count: number) => readonly TimestampedLogNote[]
  /** Reloads the cluster key file. Returns an error message on failure. */
  readonly readKeyring: () => Keyring | string
  readonly describe: LogNoteFormatter
  readonly features: readonly FeatureApi[]
  readonly offers: ApisOfferedByFeatures
}

export function operatorServiceHandlers(
  deps: HandlerDeps,
  lasting: LongRunningCalls,
  access: 'all' | 'read-only',
): UntypedServiceImplementation {
  const { operator, clock, inabilities, settings, recent, describe, features } = deps
  const converged = createConvergenceWaiter(operator, clock)
  const status: CallHandlers['Status'] = async ({ wait, timeoutMs }, call) => {
    if (wait && !operator.view().convergence.converged) {
      const controller = lasting.start(call)
      await converged(Math.min(timeoutMs || 30_000, 3_600_000), controller.signal)
      controller.abort()
    }
    const view = await snapshotForStatus(operator.view())
    const [links, lacks] = await Promise.all([
      // Skip reading interface names if the kernel's routes are as desired. The status uses the names only to describe
      // routes that differ.
      view.convergence.kernelEqual ? (new Map() as LinkNamesByIndex) : readLinkNames(),
      inabilities(),
    ])
    const base = {
      ...toStatusResponse(view, process.uptime() * 1_000, links, describe),
      inabilities: lacks,
    }
    return Object.assign(base, ...features.map((feature) => feature.buildStatusFields(view)))
  }
  const command = async (wanted: AgentCommand): Promise<api.CommandResponse> => {
    const { message, isUnconfirmed = false } = unwrapCommandResult(await operator.command(wanted))
    return { message, unconfirmed: isUnconfirmed }
  }

  const watch = lasting.stream(
    (call: ServerWritableStream<api.WatchRequest, api.EventInfo>, { signal }) => {
      // Send the headers immediately, so the caller knows that the subscription is active and no later event is missed.
      call.sendMetadata(new grpc.Metadata())
      signal.addEventListener('abort', streamLogNotes(deps, call, recent(call.request.last)))
    },
  )

  const handlers: CallHandlers = {
    ...leaseHandlers(operator),
    ...explainHandlers(deps),
    Status: status,
    ClusterHealth: () => queryClusterHealth(operator),
    Claims: async () => ({ claims: operator.view().claims.map(toClaimInfo) }),
    Routes: async () => {
      const links = await readLinkNames()
      const { routes, phase } = operator.view()
      return { routes: routes.map((route) => toRouteInfo(route, phase, links)) }
    },
    Peers: async () => ({ peers: operator.view().nodes.map(toPeerInfo) }),
    Announce: async (request) =>
      command({ type: 'announce', prefix: parsePrefixFromRequest(request) }),
    Withdraw: async (request) =>
      command({ type: 'withdraw', prefix: parsePrefixFromRequest(request) }),
    Leave: ({ force }) => command({ type: 'leave', force }),
    Evict: ({ node }) => command({ type: 'evict', node }),
    InstallCertificate: ({ papers: credentials }) =>
      command({
        type: 'install',
        credentials: credentials.slice(0, credentialsMax).map((bytes) => new Uint8Array(bytes)),
      }),
    ReloadKey: async () => {
      const keyring = deps.readKeyring()
      if (typeof keyring === 'string') throw new CallRefusedError('unreadable', keyring)
      return command({ type: 'switch-key', keyring })
    },
    Purge: () => command({ type: 'purge' }),
    Resync: () => command({ type: 'resync' }),
    Events: async ({ last }) => ({
      events: recent(last || Number.POSITIVE_INFINITY).map((noted) => toEventInfo(noted, describe)),
    }),
    Settings: async () => ({ settings }),
  }
  const permitted = Object.entries(handlers).map(([name, handle]) => [
    name,
    access === 'all' || readOnlyCalls.has(name) ? handle : refuse,
  ])
  const added = features.flatMap(({ rpcHandlers, mutatingCalls = [] }) =>
    Object.entries(rpcHandlers(deps)).map(([name, handle]) => [
      name,
      access === 'all' || !mutatingCalls.some((each) => each === name) ? handle : refuse,
    ]),
  )
  return { ...toGrpcHandlers(Object.fromEntries([...permitted, ...added])), Watch: watch }
}

/** The maximum number of credentials per call, because each credential requires a signature check. */
const credentialsMax = 64

/** The rate limit for local explain calls, which may spawn processes and wait for neighbour resolution. */
const explainRateLimit = { burst: 8, perSecond: 4, waiting: 8 } as const

function explainHandlers({ operator, remote, inspection, clock }: HandlerDeps) {
  const askLease = createRemoteLeaseLookup(remote)
  const askHost = createFlowInspector(remote)
  const turn = createRateLimiter(explainRateLimit, clock)
  const ask: FlowInspector = (node, ends) => {
    const view = operator.view()
    return node.origin === view.self
      ? traceFlowOnThisHost(view, inspection, ends)
      : askHost(node, ends)
  }
  return {
    Explain: async ({ address }) => {
      await turn()
      return explainAddress(operator, parseAddressFromRequest(address), { askLease, inspection })
    },
    ExplainPrefix: async (request) =>
      explainPrefix(operator.view(), parsePrefixFromRequest(request), await readLinkNames()),
    ExplainNode: async ({ node }) => explainNode(operator.view(), node, await readLinkNames()),
    ExplainPath: async (request) => {
      await turn()
      return explainPath(operator.view(), parseFlow(request), ask)
    },
    Inspect: async (request) => {
      await turn()
      return traceFlowOnThisHost(operator.view(), inspection, parseFlow(request))
    },
  } satisfies Partial<CallHandlers>
}

/**
 * The unary calls that the read-only socket allows. This is an allowlist, so that a newly added call is refused by
 * default.
 */
const readOnlyCalls: ReadonlySet<string> = new Set([
  ...['Status', 'ClusterHealth', 'Claims', 'Routes', 'Peers', 'Leases', 'Events', 'Settings'],
  ...['Explain', 'ExplainPrefix', 'ExplainNode', 'ExplainPath', 'Inspect'],
])

async function refuse(): Promise<never> {
  const message = 'this socket is read-only: use the main socket, as root or in socketGroup'
  throw new CallRefusedError('read-only', message)
}

export function parsePrefixFromRequest({ prefix }: { readonly prefix: string }): Prefix {
  const parsed = parsePrefix(prefix)
  if (parsed) return parsed
  const canonical = parseInterfaceAddress(prefix)?.prefix.text
  throw new CallRefusedError(
    'invalid-prefix',
    canonical
      ? `${prefix} has host bits set: write ${canonical}`
      : `${JSON.stringify(prefix)} is not a prefix: write address/length`,
  )
}
