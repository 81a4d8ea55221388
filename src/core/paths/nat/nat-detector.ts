/**
 * Determines whether NAT or a firewall blocks inbound connections to this host (the host is then called hidden). Peers
 * test this by dialling the host back, and report the result.
 */

import { type Address, includesAddress } from '../../ip/address.ts'
import { inferExternalAddress } from '../../records/nat-sites.ts'
import { type NodeId, recordUnlessTombstone } from '../../records/record.ts'
import type { RecordChange } from '../../records/record-map.ts'
import type { AgentContext } from '../../step/agent-context.ts'
import { isDeepEqual } from '../../step/equal.ts'
import type { Millis } from '../../step/rng.ts'
import type { Timer } from '../../step/timer.ts'
import type { SyncMessage } from '../../vocabulary/sync-message.ts'
import { tunnelEndpointsOf } from '../candidates.ts'
import { DialBackProber } from './dial-back-prober.ts'
import {
  type ExternalAddress,
  type NatDetectorDeps,
  NatSiteIdAllocator,
} from './nat-site-id-allocator.ts'

/**
 * How long this host must appear reachable before it concludes that it is not behind NAT. The wait gives peers that
 * cannot reach it time to say so.
 */
const confirmReachableMs = 60_000
/**
 * How long a new node waits for a peer to test whether it can be dialled. After that, it infers from other nodes'
 * records whether it is behind NAT.
 */
const dialBackTimeoutMs = 3_000
/**
 * How long to wait after a record changes before inferring the NAT status again. Inferring it reads all records, so a
 * burst of changes should trigger it only once.
 */
const inferenceDelayMs = 100
/** How often a host checks whether it is still behind NAT. */
const natRecheckIntervalMs = 20_000

export class NatDetector {
  readonly dialBacks: DialBackProber
  readonly site: NatSiteIdAllocator
  readonly #context: AgentContext
  readonly #deps: NatDetectorDeps
  readonly #timer: Timer
  /**
   * What each peer found when it tried to dial this node. If the dial failed, the value is our external address as the
   * peer sees it. If the dial succeeded, the value is undefined.
   */
  readonly #dialBackReports = new Map<NodeId, Address | undefined>()
  #reachableSince: Millis | undefined
  #mayInferAt = Number.POSITIVE_INFINITY

  constructor(context: AgentContext, deps: NatDetectorDeps) {
    this.dialBacks = new DialBackProber(context, deps)
    this.site = new NatSiteIdAllocator(context, deps)
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('nat', () => this.#updateNatStatus())
  }

  /** Called when a node connects, and when its record changes. */
  handlePeerUpdate(peer: NodeId): void {
    const { records, peers, own, liveness } = this.#deps
    const { now } = this.#context
    if (peers.ipOf(peer)) this.#mayInferAt = Math.min(this.#mayInferAt, now + dialBackTimeoutMs)
    if (own.nat) this.#timer.dueIn(natRecheckIntervalMs)
    else if (liveness.sites.publicNodeCount < records.members.length)
      this.#timer.dueBy(Math.max(now + inferenceDelayMs, this.#mayInferAt))
    const there = records.record(peer)
    if (own.nat && there?.nat && peers.has(peer)) this.#updateNatStatus()
    if (there) this.site.resolveSiteNumberClash(there)
    this.dialBacks.dialBackIfNeeded(peer)
  }

  /**
   * Forgets the result of a reachability test (a dial-back) when the node's addresses or incarnation change, so that
   * the test runs again. A node often raises its incarnation because another node has failed to reach it.
   */
  handleRecordChange({ node, before, after }: RecordChange): void {
    const [was, is] = [before, after]
      .map(recordUnlessTombstone)
      .map((one) => `${one?.version.incarnation} ${one?.addresses}`)
    if (was !== is) this.dialBacks.forget(node)
    this.handlePeerUpdate(node)
  }

  handleDialBackReport(
    peer: NodeId,
    { dialled, outside }: Extract<SyncMessage, { type: 'nat' }>,
  ): void {
    const { peers, own, isOnConnectedNetwork } = this.#deps
    const at = peers.ipOf(peer)
    // The peer reports on its attempt to dial us, and sets `outside` if we appear to be behind NAT. Ignore the report
    // if the peer dialled an outdated address, or if it reports NAT although it is on our own LAN.
    if (!at || dialled !== own.addresses[0] || (outside && isOnConnectedNetwork(at))) return
    if (outside && this.#isOwn(outside)) return
    const isNews =
      !this.#dialBackReports.has(peer) || !isDeepEqual(this.#dialBackReports.get(peer), outside)
    this.#dialBackReports.set(peer, outside)
    if (isNews) this.#updateNatStatus()
  }

  handlePeerDisconnected(peer: NodeId): void {
    this.dialBacks.forget(peer)
    if (this.#dialBackReports.delete(peer)) this.#updateNatStatus()
  }

  #updateNatStatus(): void {
    const before = this.#deps.own.nat
    const view = this.#determineExternalAddress()
    const isMoved = view?.outside.text !== before?.outside.text
    if (isMoved) this.#context.note({ code: 'nat-changed', outside: view?.outside.text ?? '' })
    if (view) this.#timer.dueIn(natRecheckIntervalMs)
    this.site.updateNatLocation(view, (peer) => !!this.#dialBackReports.get(peer))
  }

  #determineExternalAddress(): ExternalAddress | undefined {
    const { now, config } = this.#context
    if (config.publicAddresses?.length) return undefined
    const { own, liveness } = this.#deps
    const isOpen = (node: NodeId) => !liveness.sites.isBehindNat(node)
    const before = own.nat && !this.#isOwn(own.nat.outside) ? own.nat : undefined
    const seen = [...this.#dialBackReports.values()].flatMap((one) =>
      one && !this.#isOwn(one) ? one : [],
    )
    const outside = before && includesAddress(seen, before.outside) ? before.outside : seen[0]
    if (
      outside ||
      !before ||
      !([...this.#dialBackReports.keys()].some(isOpen) || this.#areAllBehindSameNat)
    ) {
      this.#reachableSince = undefined
      return outside ? { outside, isSeen: true } : (before ?? this.#inferredExternalAddress())
    }
    // Conclude that this host is not behind NAT only after it has been reachable for `confirmReachableMs`. Restart the
    // wait while any public node is down, because we cannot tell yet whether the missing node can dial us.
    if (this.#reachableSince === undefined || [...liveness.outages.keys()].some(isOpen))
      this.#reachableSince = now
    if (now >= this.#reachableSince + confirmReachableMs) return this.#inferredExternalAddress()
    this.#timer.dueBy(this.#reachableSince + confirmReachableMs)
    return before
  }

  /** True if all cluster members are behind the same NAT as this host. */
  get #areAllBehindSameNat(): boolean {
    const { records, own } = this.#deps
    const isHere = (node: NodeId) => records.record(node)?.nat?.site === own.nat?.site
    return this.#context.isInSync && records.members.every(isHere)
  }

  #inferredExternalAddress(): ExternalAddress | undefined {
    const { own, records } = this.#deps
    const others = records.records().filter(({ origin }) => origin !== this.#context.config.self)
    const outside = inferExternalAddress(own.underlay, others)
    return outside && this.#context.now >= this.#mayInferAt ? { outside } : undefined
  }

  #isOwn(address: Address): boolean {
    const { own, isOwnAddress } = this.#deps
    return isOwnAddress(address) || includesAddress(tunnelEndpointsOf(own.underlay), address)
  }
}
