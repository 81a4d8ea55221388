/** The host's network stack. Adapters read, write and watch it, but make no decisions. */

import type { Event } from '../core/event.ts'
import type { Address } from '../core/ip/address.ts'
import type { Prefix } from '../core/ip/prefix.ts'
import type {
  BridgeState,
  ResourceOutcome,
  TunnelState,
  WireguardState,
} from '../core/kernel/resources.ts'
import type {
  BridgeScan,
  ForwardingAnswer,
  KernelDump,
  NeighbourAnswers,
  NeighbourQuestion,
  NextHopAnswer,
  NextHopQuestion,
  RouteChange,
  RouteResult,
  UsageAnswer,
  UsageQuestion,
} from '../core/kernel/route.ts'
import type { Activity } from '../core/kernel/tables/activity.ts'
import type { Uplink } from '../core/kernel/uplink.ts'
import type { Answer } from './answer.ts'

export type KernelEvent = Extract<
  Event,
  { type: 'kernel-changed' | 'kernel-overrun' | 'problem-reported' }
>

export interface KernelScope {
  /** The routing table for owned routes. 254 is main. */
  readonly table: number
  /** The number that marks owned routes. No other route is ever changed. */
  readonly protocol: number
  /**
   * Alien routes inside these prefixes are reported, from every table that a rule leads to. Others are only counted, so
   * that many changes elsewhere cost little.
   */
  readonly interest: readonly Prefix[]
}

export interface Kernel {
  /**
   * Starts to watch. Changes arrive in the kernel's order, without this agent's own. If any are lost, `kernel-overrun`
   * follows once the watch works again, so that a dump taken then misses nothing. The queue is bounded. Alien routes
   * that `apply` found in the way (`exists`) are also reported outside `interest`, until they are gone.
   */
  start(deliver: (event: KernelEvent) => void): Promise<void>
  dump(): Answer<KernelDump>
  /** Performs all changes in order, even if some fail. Returns one result per change. */
  apply(changes: readonly RouteChange[]): Answer<readonly RouteResult[]>
  lookUpNextHops(questions: readonly NextHopQuestion[]): Answer<readonly NextHopAnswer[]>
  lookUpUsage(questions: readonly UsageQuestion[]): Answer<readonly UsageAnswer[]>
  /** Finds the interface and addresses at which peers reach this host. Addresses inside `subnets` do not count. */
  locateUplink(subnets: readonly Prefix[]): Answer<Uplink>
  /**
   * Idempotent. Creates the bridge if it needs addresses. Removes unwanted addresses with this agent's protocol number,
   * and `former` ones on any link, but no others. The bridge answers for `answers` on its link. Returns an error text,
   * or an empty one.
   */
  configureBridge(bridge: BridgeState): Answer<string>
  /**
   * Idempotent. Creates or removes the interface that wraps and unwraps packets. Returns an error text, or an empty
   * one.
   */
  configureTunnel(tunnel: TunnelState | undefined): Answer<string>
  /** Idempotent. Creates or removes the WireGuard device, and writes the peers that differ. */
  configureWireguard(wanted: WireguardState | undefined): Answer<ResourceOutcome>
  /** Switches on forwarding where it is off, globally and for each existing link in `links`. */
  checkForwarding(families: readonly (4 | 6)[], links: readonly string[]): Answer<ForwardingAnswer>
  forgetNeighbours(addresses: readonly Address[]): Answer<void>
  /** Finds out which addresses nobody answers for. Takes seconds, but blocks nothing. */
  probeNeighbours(questions: readonly NeighbourQuestion[]): Answer<NeighbourAnswers>
  /** Finds out which addresses answer, and behind which ports. Takes milliseconds if one answers behind each port. */
  scanBridge(questions: readonly NeighbourQuestion[]): Answer<BridgeScan>
  /** Reads what the activity table has collected. */
  readActivity(families: readonly (4 | 6)[]): Answer<Activity>
  stop(): Promise<void>
}
