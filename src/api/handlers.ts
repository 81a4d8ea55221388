/** Implements the calls of the agent's gRPC API. */

import grpc, { type ServerWritableStream, type UntypedServiceImplementation } from '@grpc/grpc-js'
import type { Keyring } from '../core/admission/keyring.ts'
import { type Prefix, parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import type { AgentCommand } from '../core/vocabulary/event.ts'
import type { LogNoteFormatter } from '../messages/catalogue.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'
import type { HostInspector } from '../ports/host-inspector.ts'
import type { ApisOfferedByFeatures } from '../ports/offers.ts'
import type { PeerRpc } from '../ports/peer-rpc.ts'
import type { TimestampedLogNote } from '../ports/telemetry.ts'
import type * as api from '../wire/proto/starling.ts'
import { queryClusterHealth } from './cluster-health.ts'
import { createConvergenceWaiter } from './convergence-waiter.ts'
import { explainAddress } from './explain.ts'
import { explainNode, explainPrefix } from './explain-node.ts'
import { explainPath, type FlowInspector } from './explain-path.ts'
import type { FeatureApi } from './feature.ts'
import { createRemoteFlowInspector, createRemoteLeaseLookup, parseFlow } from './forward.ts'
import {
  type CallHandlers,
  CallRefusedError,
  toGrpcHandlers,
  unwrapCommandResult,
} from './grpc-handlers.ts'
import { leaseHandlers, parseAddressFromRequest } from './leases.ts'
import { readLinkNames } from './link-names.ts'
import type { LongRunningCallRegistry } from './long-running-call-registry.ts'
import { createRateLimiter } from './rate-limiter.ts'
import {
  type LinkNamesByIndex,
  snapshotForStatus,
  toClaimInfo,
  toEventInfo,
  toPeerInfo,
  toRouteInfo,
  toStatusResponse,
} from './status-response.ts'
import { streamLogNotes } from './stream-log-notes.ts'
import { traceFlowOnThisHost } from './trace-flow.ts'

export interface HandlerDeps {
  readonly agentControl: AgentControl
  readonly peerRpc: PeerRpc
  readonly inspector: HostInspector
  readonly clock: Clock
  readonly listMissingPrivileges: () => Promise<readonly api.MissingPrivilegeInfo[]>
  /** The agent's settings, with secrets masked. */
  readonly settings: readonly api.SettingInfo[]
  /** Returns up to `count` of the agent's latest log events ("notes"), oldest first. */
  readonly recentNotes: (count: number) => readonly TimestampedLogNote[]
  /** Reloads the cluster key file. Returns an error message on failure. */
  readonly readKeyring: () => Keyring | string
  /** Brings the problem `key-file-changed` up to date. */
  readonly checkKeyFile?: () => Promise<void>
  readonly readStrangers?: () => Promise<api.StrangersInfo | undefined>
  readonly describe: LogNoteFormatter
  readonly features: readonly FeatureApi[]
  readonly offers: ApisOfferedByFeatures
}

export function operatorServiceHandlers(
  deps: HandlerDeps,
  longRunningCalls: LongRunningCallRegistry,
  access: 'all' | 'read-only',
): UntypedServiceImplementation {
  const { agentControl, clock, listMissingPrivileges, settings, recentNotes, describe, features } =
    deps
  const waitForConvergence = createConvergenceWaiter(agentControl, clock)
  const isConverged = (): boolean => agentControl.view().convergence.converged
  const status: CallHandlers['Status'] = async ({ wait, timeoutMs }, call) => {
    await deps.checkKeyFile?.()
    if (wait && !call.cancelled && !isConverged()) {
      const endsAt = clock.now() + Math.min(timeoutMs || 30_000, 3_600_000)
      const controller = longRunningCalls.register(call)
      // Await nothing between the last check and the snapshot, because the agent may get new work in any turn.
      do await waitForConvergence(endsAt - clock.now(), controller.signal)
      while (!isConverged() && clock.now() < endsAt && !controller.signal.aborted)
      controller.abort()
    }
    const view = await snapshotForStatus(agentControl.view())
    const [links, missingPrivileges, strangers = null] = await Promise.all([
      // Skip reading interface names if the kernel's routes are as desired. The status uses the names only to describe
      // routes that differ.
      view.convergence.kernelEqual ? (new Map() as LinkNamesByIndex) : readLinkNames(),
      listMissingPrivileges(),
      deps.readStrangers?.(),
    ])
    const base = {
      ...toStatusResponse(view, process.uptime() * 1_000, links, describe),
      inabilities: missingPrivileges,
      strangers,
    }
    const added = features.map((feature) => feature.buildStatusFields(view, deps.offers))
    return Object.assign(base, ...(await Promise.all(added)))
  }
  const runCommand = async (wanted: AgentCommand): Promise<api.CommandResponse> => {
    const { message, isUnconfirmed = false } = unwrapCommandResult(
      await agentControl.command(wanted),
    )
    return { message, unconfirmed: isUnconfirmed }
  }

  const watch = longRunningCalls.createStreamHandler(
    (call: ServerWritableStream<api.WatchRequest, api.EventInfo>, { signal }) => {
      // Send the headers immediately, so the caller knows that the subscription is active and no later event is missed.
      call.sendMetadata(new grpc.Metadata())
      signal.addEventListener('abort', streamLogNotes(deps, call, recentNotes(call.request.last)))
    },
  )

  const handlers: CallHandlers = {
    ...leaseHandlers(agentControl),
    ...explainHandlers(deps),
    Status: status,
    ClusterHealth: () => queryClusterHealth(agentControl),
    Claims: async () => ({ claims: agentControl.view().claims.map(toClaimInfo) }),
    Routes: async () => {
      const links = await readLinkNames()
      const { routes, phase } = agentControl.view()
      return { routes: routes.map((route) => toRouteInfo(route, phase, links)) }
    },
    Peers: async () => ({ peers: agentControl.view().nodes.map(toPeerInfo) }),
    Announce: async (request) =>
      runCommand({ type: 'announce', prefix: parsePrefixFromRequest(request) }),
    Withdraw: async (request) =>
      runCommand({ type: 'withdraw', prefix: parsePrefixFromRequest(request) }),
    Leave: ({ force }) => runCommand({ type: 'leave', force }),
    Evict: ({ node }) => runCommand({ type: 'evict', node }),
    InstallCertificate: ({ papers: credentials }) =>
      runCommand({
        type: 'install',
        credentials: credentials
          .slice(0, maxCredentialsPerCall)
          .map((bytes) => new Uint8Array(bytes)),
      }),
    ReloadKey: async () => {
      const keyring = deps.readKeyring()
      if (typeof keyring === 'string') throw new CallRefusedError('unreadable', keyring)
      return runCommand({ type: 'switch-key', keyring })
    },
    Purge: () => runCommand({ type: 'purge' }),
    Resync: () => runCommand({ type: 'resync' }),
    Events: async ({ last }) => ({
      events: recentNotes(last || Number.POSITIVE_INFINITY).map((noted) =>
        toEventInfo(noted, describe),
      ),
    }),
    Settings: async () => ({ settings }),
  }
  const baseHandlers = Object.entries(handlers).map(([name, handle]) => [
    name,
    access === 'all' || readOnlyCalls.has(name) ? handle : refuseOnReadOnlySocket,
  ])
  const featureHandlers = features.flatMap(({ rpcHandlers, mutatingCalls = [] }) =>
    Object.entries(rpcHandlers?.(deps) ?? {}).map(([name, handle]) => [
      name,
      access === 'all' || !mutatingCalls.some((each) => each === name)
        ? handle
        : refuseOnReadOnlySocket,
    ]),
  )
  return {
    ...toGrpcHandlers(Object.fromEntries([...baseHandlers, ...featureHandlers])),
    Watch: watch,
  }
}

/** The maximum number of credentials per call, because each credential requires a signature check. */
const maxCredentialsPerCall = 64

/** The rate limit for local explain calls, which may spawn processes and wait for neighbour resolution. */
const explainRateLimit = { burst: 8, perSecond: 4, waiting: 8 } as const

function explainHandlers({ agentControl, peerRpc, inspector, clock }: HandlerDeps) {
  const askLease = createRemoteLeaseLookup(peerRpc)
  const inspectRemoteFlow = createRemoteFlowInspector(peerRpc)
  const waitForRateLimit = createRateLimiter(explainRateLimit, clock)
  const inspectFlow: FlowInspector = (node, flow) => {
    const view = agentControl.view()
    return node.origin === view.self
      ? traceFlowOnThisHost(view, inspector, flow)
      : inspectRemoteFlow(node, flow)
  }
  return {
    Explain: async ({ address }) => {
      await waitForRateLimit()
      return explainAddress(agentControl, parseAddressFromRequest(address), { askLease, inspector })
    },
    ExplainPrefix: async (request) =>
      explainPrefix(agentControl.view(), parsePrefixFromRequest(request), await readLinkNames()),
    ExplainNode: async ({ node }) => explainNode(agentControl.view(), node, await readLinkNames()),
    ExplainPath: async (request) => {
      await waitForRateLimit()
      return explainPath(agentControl.view(), parseFlow(request), inspectFlow)
    },
    Inspect: async (request) => {
      await waitForRateLimit()
      return traceFlowOnThisHost(agentControl.view(), inspector, parseFlow(request))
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

async function refuseOnReadOnlySocket(): Promise<never> {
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
