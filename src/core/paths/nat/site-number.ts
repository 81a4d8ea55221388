/**
 * Chooses the site number of a host behind NAT. A site is a group of such hosts that reach each other directly. Each
 * host draws a random number, and all adopt the lowest one in the group as the site's id.
 */

import { type Address, includesAddress } from '../../ip/address.ts'
import { isNodeDown } from '../../liveness/failure-reports.ts'
import type { LivenessTracker } from '../../liveness/liveness.ts'
import {
  type LocationBehindNat,
  type NodeId,
  type NodeRecord,
  recordLimits,
} from '../../records/record.ts'
import { areSeparatedByNat } from '../../records/sites.ts'
import { TokenBucket } from '../../step/bucket.ts'
import type { AgentContext } from '../../step/context.ts'
import { isEqual } from '../../step/equal.ts'
import type { Timer } from '../../step/timer.ts'
import { tunnelEndpointsOf } from '../candidates.ts'
import type { DialBackProberDeps } from './dial-backs.ts'

export interface NatDetectorDeps extends DialBackProberDeps {
  readonly liveness: LivenessTracker
  isOwnAddress(address: Address): boolean
  /** Called when this host's location behind NAT (`own.nat`) has changed, for example its external address. */
  onNatLocationChanged(): void
}

export type ExternalAddress = Omit<LocationBehindNat, 'site' | 'former'>

/**
 * Hosts behind one NAT share a site number. When that number changes, the live hosts get this long to adopt the new
 * one.
 */
const adoptSiteNumberMs = 10_000
const abandonedNumbersMax = 16
/**
 * The range of site numbers. A site is a group of hosts behind NAT that can reach each other directly. A host that
 * splits off from its site takes a lower number, so a new site starts with a high number to leave room below.
 */
const siteNumberRange = { min: 2 ** 30, max: 2 ** 52, count: 2 ** 31, step: 2 ** 16 }

export class NatSiteIdAllocator {
  readonly #context: AgentContext
  readonly #deps: NatDetectorDeps
  readonly #timer: Timer
  /**
   * The site numbers that this host has recently stopped using. A site number identifies a group of hosts behind NAT.
   * `#updateFormerSiteIds` drains this list and decides which numbers to publish in `nat.former`.
   */
  #abandonedNumbers: number[] = []
  /**
   * Limits how often this host splits off from its site (its group of hosts behind one NAT). Two hosts that cannot
   * reach each other, but both reach a third, would otherwise split and merge forever.
   */
  readonly #splitRateLimit = new TokenBucket({ burst: 3, perMinute: 1 })

  constructor(context: AgentContext, deps: NatDetectorDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('former sites', () => this.#updateFormerSiteIds())
  }

  /**
   * Sets this host's external address, and chooses its site number: the id shared by hosts behind NAT that reach each
   * other directly. `isBehindNat(peer)` is true if that peer has failed to dial this host.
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
   * Picks a new site number for this host if the node `there` has the same number but is behind a different NAT. A
   * site number identifies a group of hosts behind NAT that can reach each other directly.
   *
   * The clash is detected from the node's record. We cannot wait for a failed dial to reveal it, because hosts with
   * the same private address never dial each other.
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
   * Called when this host cannot reach `node`. If both are in the same site, moves this host to a new one. A site is a
   * numbered group of hosts behind NAT that reach each other directly.
   *
   * This host picks a lower site number. Neighbours that can reach this host then adopt that number.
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
    if (isEqual(nat, own.nat)) return
    const isRenumbered = own.nat?.outside.text === nat?.outside.text && own.nat?.site !== nat?.site
    if (own.nat && isRenumbered && this.#abandonedNumbers.length < abandonedNumbersMax) {
      this.#abandonedNumbers.unshift(own.nat.site)
      this.#timer.dueAt(this.#context.now + adoptSiteNumberMs)
    }
    own.nat = nat
    onNatLocationChanged()
  }

  /**
   * Updates the list of ids that this host's site used in the past. A site is a group of hosts behind one NAT.
   *
   * A host that is down cannot update its record, so the record may show an old site id. The list lets us recognize
   * that host as part of our site. An id is dropped from the list if a live node uses it.
   */
  #updateFormerSiteIds(): void {
    const { own, records, liveness } = this.#deps
    if (!own.nat) return
    const { former = [], ...nat } = own.nat
    const holders = Map.groupBy(records.records(), (record) => record.nat?.site)
    const isDead = ({ origin }: NodeRecord) => isNodeDown(liveness.stateOf(origin))
    const kept = [...new Set([...this.#abandonedNumbers.splice(0), ...former])]
      .filter((site) => (holders.get(site) ?? []).every(isDead))
      .sort((a, b) => Number(holders.has(b)) - Number(holders.has(a)))
      .slice(0, recordLimits.formerSites)
    this.#setNatLocation({ ...nat, ...(kept.length > 0 && { former: kept }) })
  }

  /**
   * True if the peer is connected without NAT in between. Unresponsive connections do not count, because the peer may
   * have moved. For IPv6 any source address on our LAN counts, because the peer may use a temporary address.
   */
  #isConnectedWithoutNat(record: NodeRecord): boolean {
    const { peers, isOnConnectedNetwork } = this.#deps
    const ip = peers.ipOf(record.origin)
    if (!ip || !peers.isResponsive(record.origin)) return false
    const addresses = [...record.nextHops, ...tunnelEndpointsOf(record)]
    return includesAddress(addresses, ip) || (ip.family === 6 && isOnConnectedNetwork(ip))
  }

  /**
   * Picks a random number to identify this host's site (its group of hosts behind one NAT). The hosts of a site all
   * adopt the lowest number among them. The new number is therefore higher than all known ones, so that existing hosts
   * need not change theirs.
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
