/**
 * The interface to the host's network stack. Implementations read, write and watch kernel state, but make no decisions.
 */

import type { Address } from '../core/ip/address.ts'
import type { Prefix } from '../core/ip/prefix.ts'
import type {
  DesiredBridgeState,
  DesiredTunnelState,
  DesiredWireguardState,
  ResourceReconcileResult,
} from '../core/kernel/resources.ts'
import type {
  EffectiveRouteQuery,
  EffectiveRouteResult,
  ForwardingCheckResult,
  KernelDump,
  NeighbourProbeResults,
  NeighbourQuery,
  NeighbourScanResult,
  NextHopAnswer,
  NextHopQuery,
  RouteChange,
  RouteChangeResult,
} from '../core/kernel/route.ts'
import type { RecentTraffic } from '../core/kernel/tables/activity.ts'
import type { Uplink, UplinkQuery } from '../core/kernel/uplink.ts'
import type { AgentEvent } from '../core/vocabulary/event.ts'
import type { AsyncResult } from './async-result.ts'

export type KernelEvent = Extract<
  AgentEvent,
  { type: 'kernel-changed' | 'kernel-overrun' | 'problem-reported' }
>

export interface RoutesOfInterest {
  /** The routing table that holds starling's routes. 254 is the main table. */
  readonly table: number
  /** The route protocol number that marks our routes. No other route is ever changed. */
  readonly protocol: number
  /**
   * The prefixes within which other programs' routes are reported, from every routing table in use. Routes outside
   * these prefixes are only counted, which keeps unrelated route churn cheap.
   */
  readonly interest: readonly Prefix[]
}

export interface Kernel {
  /**
   * Starts watching the kernel for changes that other programs make. Events reach `deliver` in order, through a
   * bounded queue. If notifications are lost, `kernel-overrun` is delivered once watching has resumed.
   *
   * The watch also covers any route that has made `apply` fail with `exists`.
   */
  start(deliver: (event: KernelEvent) => void): Promise<void>
  dump(): AsyncResult<KernelDump>
  /** Performs all changes in order, even if some fail. Returns one result per change. */
  apply(changes: readonly RouteChange[]): AsyncResult<readonly RouteChangeResult[]>
  lookUpNextHops(questions: readonly NextHopQuery[]): AsyncResult<readonly NextHopAnswer[]>
  lookUpEffectiveRoutes(
    questions: readonly EffectiveRouteQuery[],
  ): AsyncResult<readonly EffectiveRouteResult[]>
  /** Finds the interface and addresses at which peers reach this host. */
  locateUplink(query: UplinkQuery): AsyncResult<Uplink>
  /**
   * Brings the bridge to the given state, creating it if necessary. Never removes an address that another program
   * added. Returns an error message, or undefined on success.
   */
  configureBridge(bridge: DesiredBridgeState): AsyncResult<string | undefined>
  /** Creates or removes the tunnel interface idempotently. Returns an error message, or undefined on success. */
  configureTunnel(tunnel: DesiredTunnelState | undefined): AsyncResult<string | undefined>
  /**
   * Creates the WireGuard device if necessary, and updates the peers that differ from `wanted`. Removes the device if
   * `wanted` is undefined. Idempotent.
   */
  configureWireguard(
    wanted: DesiredWireguardState | undefined,
  ): AsyncResult<ResourceReconcileResult>
  /** Switches on forwarding where it is off, globally and for each existing link in `links`. */
  ensureForwarding(
    families: readonly (4 | 6)[],
    links: readonly string[],
  ): AsyncResult<ForwardingCheckResult>
  forgetNeighbours(addresses: readonly Address[]): AsyncResult<void>
  /** Probes neighbours to find the addresses that do not respond. Takes seconds, without blocking other calls. */
  probeNeighbours(questions: readonly NeighbourQuery[]): AsyncResult<NeighbourProbeResults>
  /**
   * Finds out which addresses respond on the bridge, and on which ports. Returns early once every port has responded.
   */
  scanBridge(questions: readonly NeighbourQuery[]): AsyncResult<NeighbourScanResult>
  /** Reads which prefixes had recent traffic, from the nftables sets that record it. */
  readRecentTraffic(families: readonly (4 | 6)[]): AsyncResult<RecentTraffic>
  stop(): Promise<void>
}
