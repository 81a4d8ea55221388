/** Finds out how this host would treat a packet. Changes nothing, and does not block the agent. */

import type { Address, Family } from '../core/ip/address.ts'
import type { LastWrittenNftTables } from '../core/kernel/tables/tables.ts'
import type {
  FirewallVerdict,
  InboundRouteLookupResult,
  NeighbourState,
  Packet,
  RouteLookup,
} from '../core/paths/explain/lookup.ts'
import type { TraceStep } from '../core/paths/explain/trace-step.ts'
import type { AgentView } from '../core/vocabulary/view.ts'
import type { ApisOfferedByFeatures } from './offers.ts'

/**
 * Read-only queries about the host's networking. No method rejects: a result that cannot be determined is reported as
 * unknown.
 */
export interface HostInspector {
  lookUpRoute(to: Address): Promise<RouteLookup>
  /**
   * Looks up the route for a packet that arrives on `ifindex`. Returns undefined if the kernel gives no result.
   */
  lookUpIncomingRoute(packet: {
    from: Address
    to: Address
    ifindex: number
  }): Promise<InboundRouteLookupResult | undefined>
  /** Returns a neighbour's reachability. May probe the neighbour, which takes up to 3 s. */
  neighbourState(address: Address, ifindex: number): Promise<NeighbourState>
  /** True if `to` accepts or actively refuses a connection from the local address `from`. Takes up to 1 s. */
  isReachable(endpoints: { from: Address; to: Address }): Promise<boolean>
  forwardingState(family: Family, link: string): Promise<'on' | 'off' | 'unknown'>
  firewallVerdict(packet: Packet): Promise<FirewallVerdict>
  /**
   * Returns the state of starling's own nftables tables. An inspector that only queries the kernel lacks this method.
   */
  lastWrittenTables?(): LastWrittenNftTables
  /** Returns the steps of all features. */
  traceFeatures?(flow: InspectedFlow, view: AgentView): Promise<readonly FeatureTraceSteps[]>
}

/**
 * Lets a feature add its own steps to the packet trace of `starling explain`. The `leaving` step is shown before the
 * host's steps, and the `arriving` step after them.
 */
export type FlowTraceHook = (
  flow: InspectedFlow,
  view: AgentView,
  offers: ApisOfferedByFeatures,
) => FeatureTraceSteps | Promise<FeatureTraceSteps>

export type FeatureTraceSteps = Partial<Record<'leaving' | 'arriving', TraceStep | undefined>>

export const transportProtocols = ['tcp', 'udp', 'sctp'] as const

export interface InspectedFlow {
  readonly from: Address
  readonly to: Address
  /**
   * The destination port. If absent, the inspection checks whether any traffic at all is allowed between the two
   * addresses.
   */
  readonly port?: {
    readonly protocol: (typeof transportProtocols)[number]
    readonly number: number
  }
}
