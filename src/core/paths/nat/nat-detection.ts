/** Finds out from its peers' verdicts whether this host is hidden, and at which site. */

import { type Address, isAmong } from '../../ip/address.ts'
import type { LivenessJudge } from '../../liveness/liveness.ts'
import { type NatPlace, type NodeId, type NodeRecord, recordIn } from '../../records/record.ts'
import type { RecordChange } from '../../records/record-map.ts'
import { areApart, presumedOutside } from '../../records/sites.ts'
import { Bucket } from '../../step/bucket.ts'
import type { Context } from '../../step/context.ts'
import { isEqual } from '../../step/equal.ts'
import type { Millis } from '../../step/rng.ts'
import type { Timer } from '../../step/timer.ts'
import type { SyncMessage } from '../../sync-message.ts'
import { endpointsOf } from '../candidates.ts'
import { DialBacks, type DialBackWorld } from './dial-backs.ts'

export interface NatWorld extends DialBackWorld {
  readonly liveness: LivenessJudge
  isOwnAddress(address: Address): boolean
  /** Called when `own.nat` has changed. */
  moved(): void
}

type Outside = Omit<NatPlace, 'site'>

/** After a restart, peers that reach this host may connect before those that do not. */
const openAfterMs = 60_000
/** Time for a newcomer to receive a verdict, before it presumes anything. */
const verdictMs = 3_000
/** Records come in bursts, and a presumption reads all of them. */
const burstMs = 100
/** A hidden host checks this often whether its reasons still hold. */
const reviewMs = 20_000
/** New site numbers leave room below, because a site that splits steps down. */
const siteNumbers = { min: 2 ** 30, max: 2 ** 52, count: 2 ** 31, step: 2 ** 16 }

export class NatDetection {
  readonly dialBacks: DialBacks
  readonly #context: Context
  readonly #world: NatWorld
  readonly #timer: Timer
  /** Where each connected peer sees this host. Undefined if it can dial it. */
  readonly #sightings = new Map<NodeId, Address | undefined>()
  /** Two hosts with one private address may share a neighbour over IPv6, and would lower the number for ever. */
  readonly #splits = new Bucket({ burst: 3, perMinute: 1 })
  #openSince: Millis | undefined
  #presumesAt = Number.POSITIVE_INFINITY

  constructor(context: Context, world: NatWorld) {
    this.dialBacks = new DialBacks(context, world)
    this.#context = context
    this.#world = world
    this.#timer = context.timer('nat', () => this.#review())
  }

  /** Called when a node connects, and when its record changes. */
  met(peer: NodeId): void {
    const { records, peers, own, liveness } = this.#world
    const { now } = this.#context
    if (peers.ipOf(peer)) this.#presumesAt = Math.min(this.#presumesAt, now + verdictMs)
    if (own.nat) this.#timer.dueIn(reviewMs)
    else if (liveness.sites.openCount < records.members.length)
      this.#timer.dueBy(Math.max(now + burstMs, this.#presumesAt))
    const there = records.record(peer)
    if (own.nat && there?.nat && peers.has(peer)) this.#review()
    if (there && this.#isElsewhere(there) && this.#splits.use(1, now)) this.split(peer)
    this.dialBacks.met(peer)
  }

  /** A verdict on an earlier record does not count. A node also raises its incarnation if others cannot dial it. */
  changed({ node, before, after }: RecordChange): void {
    const [was, is] = [before, after]
      .map(recordIn)
      .map((one) => `${one?.version.incarnation} ${one?.addresses}`)
    if (was !== is) this.dialBacks.forget(node)
    this.met(node)
  }

  handle(peer: NodeId, { dialled, outside }: Extract<SyncMessage, { type: 'nat' }>): void {
    const { peers, own, isOnNetwork } = this.#world
    const at = peers.ipOf(peer)
    // The peer had an outdated record, or is a neighbour, which no NAT can separate from this host.
    if (!at || dialled !== own.addresses[0] || (outside && isOnNetwork(at))) return
    if (outside && this.#isOwn(outside)) return
    const isNews = !this.#sightings.has(peer) || !isEqual(this.#sightings.get(peer), outside)
    this.#sightings.set(peer, outside)
    if (isNews) this.#review()
  }

  disconnected(peer: NodeId): void {
    this.dialBacks.forget(peer)
    if (this.#sightings.delete(peer)) this.#review()
  }

  /** Called for a node that lives, but that this one cannot reach. The neighbours follow to a lower number. */
  split(node: NodeId): void {
    const { own, records } = this.#world
    if (!own.nat || own.nat.site !== records.record(node)?.nat?.site) return
    this.#settle({ ...own.nat, site: Math.max(0, own.nat.site - this.#draw(1, siteNumbers.step)) })
  }

  /** Hosts with one private address never dial each other, so no failed dial would split them. */
  #isElsewhere(there: NodeRecord): boolean {
    const { own } = this.#world
    if (!own.nat || own.nat.site !== there.nat?.site) return false
    // The published record may still have the previous number.
    return own.nat.outside.text !== there.nat.outside.text && areApart(own.underlay, there)
  }

  #review(): void {
    const before = this.#world.own.nat
    const view = this.#takeOutside()
    const isMoved = view?.outside.text !== before?.outside.text
    if (isMoved) this.#context.note({ code: 'nat-changed', outside: view?.outside.text ?? '' })
    if (view) this.#timer.dueIn(reviewMs)
    this.#settle(view && { ...view, site: this.#siteOf(isMoved ? undefined : before?.site) })
  }

  #settle(nat: NatPlace | undefined): void {
    const { own, moved } = this.#world
    if (isEqual(nat, own.nat)) return
    own.nat = nat
    moved()
  }

  #takeOutside(): Outside | undefined {
    const { now, config } = this.#context
    if (config.publicAddresses?.length) return undefined
    const { own, liveness } = this.#world
    const isOpen = (node: NodeId) => !liveness.sites.isHidden(node)
    const before = own.nat && !this.#isOwn(own.nat.outside) ? own.nat : undefined
    const seen = [...this.#sightings.values()].flatMap((one) =>
      one && !this.#isOwn(one) ? one : [],
    )
    const outside = before && isAmong(seen, before.outside) ? before.outside : seen[0]
    if (outside || !before || !([...this.#sightings.keys()].some(isOpen) || this.#isOnlySite)) {
      this.#openSince = undefined
      return outside ? { outside, isSeen: true } : (before ?? this.#presumed())
    }
    // A missing node may be the one that cannot dial this host.
    if (this.#openSince === undefined || [...liveness.missed.keys()].some(isOpen))
      this.#openSince = now
    if (now >= this.#openSince + openAfterMs) return this.#presumed()
    this.#timer.dueBy(this.#openSince + openAfterMs)
    return before
  }

  /** True if nobody is left to be hidden from. */
  get #isOnlySite(): boolean {
    const { records, own } = this.#world
    const isHere = (node: NodeId) => records.record(node)?.nat?.site === own.nat?.site
    return this.#context.isInSync && records.members.every(isHere)
  }

  #presumed(): Outside | undefined {
    const { own, records } = this.#world
    const others = records.records().filter(({ origin }) => origin !== this.#context.config.self)
    const outside = presumedOutside(own.underlay, others)
    return outside && this.#context.now >= this.#presumesAt ? { outside } : undefined
  }

  /** Hidden hosts that are connected without NAT between them take the lowest of their numbers. */
  #siteOf(own: number | undefined): number {
    const { peers, records } = this.#world
    const sites = peers.ids().flatMap((peer) => {
      const record = records.record(peer)
      return record?.nat && this.#isNeighbour(record) ? record.nat.site : []
    })
    if (own !== undefined) sites.push(own)
    if (sites.length > 0) return Math.min(...sites)
    // A lower number would renumber the neighbours that this host has yet to meet, but not the dead among them.
    const highest = Math.max(siteNumbers.min, ...records.records().map(({ nat }) => nat?.site ?? 0))
    return this.#draw(Math.min(highest, siteNumbers.max) + 1, siteNumbers.count)
  }

  /** A connection from before a move lingers for a while. One over IPv6 may come from a temporary address. */
  #isNeighbour(record: NodeRecord): boolean {
    const { peers, isOnNetwork } = this.#world
    const [peer, ip] = [record.origin, peers.ipOf(record.origin)]
    const isDirect =
      !!ip &&
      (isAmong([...record.nextHops, ...endpointsOf(record)], ip) ||
        (ip.family === 6 && isOnNetwork(ip)))
    return isDirect && peers.isResponsive(peer) && !this.#sightings.get(peer)
  }

  #isOwn(address: Address): boolean {
    const { own, isOwnAddress } = this.#world
    return isOwnAddress(address) || isAmong(endpointsOf(own.underlay), address)
  }

  #draw(min: number, count: number): number {
    return min + Math.floor(this.#context.rng() * count)
  }
}
