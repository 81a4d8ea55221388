/**
 * Chooses the site number of a host behind NAT. A site is a group of such hosts that reach each other directly. Each
 * host draws a random number, and all adopt the lowest one in the group as the site's id.
 */

import { type Address, includesAddress } from '../../ip/address.ts'
import { isAgentOrHostDown } from '../../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../../liveness/liveness-tracker.ts'
import { areSeparatedByNat } from '../../records/nat-sites.ts'
import {
  type LocationBehindNat,
  type NodeId,
  type NodeRecord,
  recordLimits,
} from '../../records/record.ts'
import type { AgentContext } from '../../step/agent-context.ts'
import { isDeepEqual } from '../../step/equal.ts'
import type { Timer } from '../../step/timer.ts'
import { TokenBucket } from '../../step/token-bucket.ts'
import { tunnelEndpointsOf } from '../candidates.ts'
import type { DialBackProberDeps } from './dial-back-prober.ts'

export interface NatDetectorDeps extends DialBackProberDeps {
  readonly liveness: LivenessTracker
  isOwnAddress(address: Address): boolean
  /** Called when this host's location behind NAT (`own.nat`) has changed, for example its external address. */
  onNatLocationChanged(): void
}

export type ExternalAddress = Omit<LocationBehindNat, 'site' | 'former'>

/** How long the hosts behind one NAT (a site) get to adopt a change of the number that identifies their site. */
const adoptSiteNumberMs = 10_000
const abandonedNumbersMax = 16
/**
 * The range of site numbers. A site is a group of hosts behind the same NAT. New numbers are large, because a site's
 * number can only decrease.
 */
const siteNumberRange = { min: 2 ** 30, max: 2 ** 52, count: 2 ** 31, step: 2 ** 16 }

export class NatSiteIdAllocator {
  readonly #context: AgentContext
  readonly #deps: NatDetectorDeps
  readonly #timer: Timer
  /**
   * Site ids that this host has stopped using, and that `#updateFormerSiteIds` has yet to publish. A site is a group
   * of hosts behind the same NAT.
   */
  #abandonedNumbers: number[] = []
  /**
   * Limits how often this host leaves its site (the group of hosts behind its NAT) because it cannot reach a member. A
   * host that can reach only some members would leave and rejoin endlessly.
   */
  readonly #splitRateLimit = new TokenBucket({ burst: 3, perMinute: 1 })

  constructor(context: AgentContext, deps: NatDetectorDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('former sites', () => this.#updateFormerSiteIds())
  }

  /**
   * Sets this host's external address and its site number. Hosts behind the same NAT share a site number.
   * `isBehindNat(peer)` says whether we appear to be behind NAT from that peer's point of view.
   */
  updateNatLocation(
    view: ExternalAddress | undefined,
    isBehindNat: (peer: NodeId) => boolean,
  ): void {
    const { own, peers, records } = this.#deps
    const before = own.nat?.outside.text === view?.outside.text ? own.nat : undefined
    if (!before) this.#abandonedNumbers = []
    if (!view) return this.#setNatLocation(undefined)
    const sites = peers.ids().flatMap((peer) => {
      const record = records.record(peer)
      return record?.nat && this.#isConnectedWithoutNat(record) && !isBehindNat(peer)
        ? record.nat.site
        : []
    })
    if (before) sites.push(before.site)
    const site = sites.length > 0 ? Math.min(...sites) : this.#chooseNewNumber()
    if (before?.former) this.#timer.dueIn(adoptSiteNumberMs)
    this.#setNatLocation({ ...view, site, ...(before?.former && { former: before.former }) })
  }

  /**
   * Picks a new site number if the node `there` has our number, although NAT separates it from us. Only nodes that can
   * reach each other directly may share a site number.
   *
   * We cannot rely on a failed dial to reveal the clash, because we never dial a node whose private address equals
   * ours.
   */
  resolveSiteNumberClash(there: NodeRecord): void {
    const { own } = this.#deps
    if (!own.nat || own.nat.site !== there.nat?.site) return
    // Take this host's addresses from `own.underlay`, because its published record may be out of date.
    const isApart =
      own.nat.outside.text !== there.nat.outside.text && areSeparatedByNat(own.underlay, there)
    if (isApart && this.#splitRateLimit.tryTake(1, this.#context.now))
      this.splitSiteFrom(there.origin)
  }

  /**
   * Gives this host a new site number if `node`, which we cannot reach directly, has the same number. Only hosts that
   * can reach each other directly may share a number.
   *
   * The new number is lower than the old one. Hosts adopt their neighbours' lowest number, so the hosts that we can
   * reach will follow us.
   */
  splitSiteFrom(node: NodeId): void {
    const { own, records } = this.#deps
    if (!own.nat || own.nat.site !== records.record(node)?.nat?.site) return
    this.#setNatLocation({
      ...own.nat,
      site: Math.max(0, own.nat.site - this.#randomInteger(1, siteNumberRange.step)),
    })
  }

  #setNatLocation(nat: LocationBehindNat | undefined): void {
    const { own, onNatLocationChanged } = this.#deps
    if (isDeepEqual(nat, own.nat)) return
    const isRenumbered = own.nat?.outside.text === nat?.outside.text && own.nat?.site !== nat?.site
    if (own.nat && isRenumbered && this.#abandonedNumbers.length < abandonedNumbersMax) {
      this.#abandonedNumbers.unshift(own.nat.site)
      this.#timer.dueAt(this.#context.now + adoptSiteNumberMs)
    }
    own.nat = nat
    onNatLocationChanged()
  }

  /**
   * Updates the list of ids that our site (the nodes behind our NAT) used in the past. The list lets us recognize
   * nodes of our site that are down, and so still show an old id.
   *
   * An old id is dropped if a live node uses it. A live node of our site would have switched to the new id, so the old
   * id must now belong to another site.
   */
  #updateFormerSiteIds(): void {
    const { own, records, liveness } = this.#deps
    if (!own.nat) return
    const { former = [], ...nat } = own.nat
    const holders = Map.groupBy(records.records(), (record) => record.nat?.site)
    const isDead = ({ origin }: NodeRecord) => isAgentOrHostDown(liveness.stateOf(origin))
    const kept = [...new Set([...this.#abandonedNumbers.splice(0), ...former])]
      .filter((site) => (holders.get(site) ?? []).every(isDead))
      .sort((a, b) => Number(holders.has(b)) - Number(holders.has(a)))
      .slice(0, recordLimits.formerSites)
    this.#setNatLocation({ ...nat, ...(kept.length > 0 && { former: kept }) })
  }

  /**
   * True if the peer's connection comes from the peer's own address, so there is no NAT in between. For IPv6, any
   * address on our LAN will do, because the peer may use a temporary address. Returns false for an unresponsive peer,
   * which may have moved.
   */
  #isConnectedWithoutNat(record: NodeRecord): boolean {
    const { peers, isOnConnectedNetwork } = this.#deps
    const ip = peers.ipOf(record.origin)
    if (!ip || !peers.isResponsive(record.origin)) return false
    const addresses = [...record.nextHops, ...tunnelEndpointsOf(record)]
    return includesAddress(addresses, ip) || (ip.family === 6 && isOnConnectedNetwork(ip))
  }

  /**
   * Picks a random number to identify this host's site (the hosts behind its NAT). Hosts in a site adopt the lowest
   * number among them, so picking above all known numbers keeps a new host from renumbering its site.
   */
  #chooseNewNumber(): number {
    const known = this.#deps.records.records().map(({ nat }) => nat?.site ?? 0)
    return this.#randomInteger(
      1 + Math.min(Math.max(siteNumberRange.min, ...known), siteNumberRange.max),
      siteNumberRange.count,
    )
  }

  #randomInteger(min: number, count: number): number {
    return min + Math.floor(this.#context.rng() * count)
  }
}
