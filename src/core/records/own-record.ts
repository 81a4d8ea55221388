/**
 * Builds the record that this node publishes about itself, and manages its version and announced prefixes. If someone
 * else publishes a record or an eviction for this node's id, this node overrides (refutes) it.
 */

import { type Address, isLinkLocal } from '../ip/address.ts'
import { comparePrefixes, type Prefix } from '../ip/prefix.ts'
import type { Uplink } from '../kernel/uplink.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { CoreConfig, TunnelConfig } from '../vocabulary/config.ts'
import type { OwnNodeState } from '../vocabulary/effect.ts'
import {
  type AdvertisedTunnelSettings,
  type AdvertisedWireguardSettings,
  type LocationBehindNat,
  multiaddrOf,
  type NodeRecord,
  type ProofsOfKeyPossession,
  type RecordOrTombstone,
  recordLimits,
  recordUnlessTombstone,
  type SettingRolloutStatus,
  type SignedEntry,
  type UnderlayInfo,
} from './record.ts'

/**
 * How many incarnation numbers are reserved on disk in advance. The node can then raise its incarnation without waiting
 * for a write.
 */
const incarnationsToReserve = 16

/**
 * The minimum interval between our overrides of a clone's records. A clone is another agent with this node's identity.
 * Without a limit, the two agents would outbid each other's incarnation numbers in a tight loop.
 */
const cloneOverrideIntervalMs = 10_000

/** The fields of this node's record that other components provide. */
export type PartialNodeRecord = Pick<
  NodeRecord,
  'claims' | 'exclusions' | 'witnessed' | 'observed' | 'kept' | 'awarded'
>

interface Credentials {
  readonly credentials: readonly Uint8Array[]
  readonly certificateField: { certificate?: Uint8Array }
  mayAnnounce(prefix: Prefix): boolean
}

export class OwnRecord {
  readonly #config: CoreConfig
  readonly #trust: Credentials
  readonly #bootedAtMs: number
  readonly #announced = new Map<string, Prefix>()
  #incarnation = 0
  /**
   * Incarnation numbers are reserved on disk in advance, and this is the highest one reserved. After a restart, the
   * node continues with a higher number.
   */
  #highestReservedIncarnation = 0
  #seqno = 0
  #entry: SignedEntry | undefined
  /** Addresses that this host had before its present ones. */
  previousAddresses: readonly Address[]
  addressChangeCount: number
  /** Addresses of other hosts that use this node's identity. */
  cloneAddresses: readonly Address[] = []
  nat: LocationBehindNat | undefined
  /** The published WireGuard settings that can change while the agent runs. */
  wireguard: Pick<AdvertisedWireguardSettings, 'relays' | 'isUserspace' | 'isRequired'>
  keys: ProofsOfKeyPossession | undefined
  staged: readonly SettingRolloutStatus[] = []
  /** The next hops that this node last had, even if it has none now, or has just started. */
  lastNextHops: readonly Address[]
  #uplink: Uplink = { ifindex: 0, name: '', nextHops: [] }
  /**
   * The incarnation with which this node last refuted a false statement about itself, such as an eviction. Seeing our
   * node id with an incarnation above this value means that another agent is using our identity.
   */
  #lastRefutationIncarnation = Number.POSITIVE_INFINITY
  #refuteAgainAt: Millis = 0

  constructor(config: CoreConfig, trust: Credentials, restored: OwnNodeState, now: Millis) {
    this.#config = config
    this.#trust = trust
    this.#bootedAtMs = Math.round(now + config.wallOffsetMs)
    this.#entry = restored.entry
    const { entry, incarnation } = restored
    this.lastNextHops = recordUnlessTombstone(entry)?.nextHops ?? []
    this.previousAddresses = recordUnlessTombstone(entry)?.formerly ?? []
    this.addressChangeCount = recordUnlessTombstone(entry)?.moves ?? 0
    this.nat = config.publicAddresses?.length ? undefined : recordUnlessTombstone(entry)?.nat
    const { relays = [], isUserspace = false } = recordUnlessTombstone(entry)?.wireguard ?? {}
    const isRequired = config.encryption?.advertised.isRequired ?? false
    this.wireguard = { relays, isUserspace, isRequired }
    this.#raiseIncarnation(Math.max(incarnation, entry?.body.version.incarnation ?? 0) + 1)
    for (const prefix of restored.announced) this.#announced.set(prefix.text, prefix)
  }

  get incarnation(): number {
    return this.#incarnation
  }

  get uplink(): Uplink {
    return this.#uplink
  }

  get underlay(): UnderlayInfo {
    const { self, tunnel, encryption, bridge, port, publicAddresses = [] } = this.#config
    const { nextHops, alternates = [], mtu = 0 } = this.#uplink
    return {
      origin: self,
      nextHops,
      ...(tunnel &&
        !this.wireguard.isRequired && { tunnel: advertisedTunnelSettings(this.#config, tunnel) }),
      ...(encryption && { wireguard: { ...encryption.advertised, ...this.wireguard } }),
      ...(this.nat && { nat: this.nat }),
      paths: {
        probePort: bridge ? port : 0,
        mtu,
        publicAddresses,
        alternates: tunnel || encryption ? alternates : [],
      },
    }
  }

  /**
   * Sets the uplink, the interface that leads to other hosts. Returns true if this node's record changes as a result.
   */
  setUplink(uplink: Uplink): boolean {
    const before = this.underlay
    this.#uplink = uplink
    if (uplink.nextHops.length > 0) this.lastNextHops = uplink.nextHops
    return !isDeepEqual(before, this.underlay)
  }

  /** The state that must be stored to survive a restart. */
  get stateToStore(): Omit<OwnNodeState, 'gateways'> {
    const { credentials } = this.#trust
    return {
      entry: this.#entry,
      incarnation: this.#highestReservedIncarnation,
      announced: [...this.#announced.values()],
      ...this.#trust.certificateField,
      ...(credentials.length > 0 ? { credentials } : {}),
    }
  }

  /**
   * The prefixes that this node announces in addition to its subnets, in ascending order. They come from the
   * `announce` setting and from calls to `announce()`. Prefixes that the node's certificate forbids are left out.
   */
  get extraPrefixes(): Prefix[] {
    return this.#requestedPrefixes.filter((prefix) => this.#trust.mayAnnounce(prefix))
  }

  get forbiddenPrefixes(): Prefix[] {
    return this.#requestedPrefixes.filter((prefix) => !this.#trust.mayAnnounce(prefix))
  }

  get #requestedPrefixes(): Prefix[] {
    const all = new Map(this.#config.announce.map((prefix) => [prefix.text, prefix]))
    for (const [text, prefix] of this.#announced) all.set(text, prefix)
    return [...all.values()].sort(comparePrefixes)
  }

  /**
   * Adds a prefix that this node announces in addition to its subnets. Returns false if the node already announces the
   * maximum number of prefixes.
   */
  announce(prefix: Prefix): boolean {
    if (this.#requestedPrefixes.length >= recordLimits.extras && !this.#announced.has(prefix.text))
      return false
    this.#announced.set(prefix.text, prefix)
    return true
  }

  withdraw(prefix: Prefix): boolean {
    return this.#announced.delete(prefix.text)
  }

  /** Increments the sequence number, and builds this node's record. */
  buildNextRecord(contents: PartialNodeRecord): NodeRecord {
    this.#seqno += 1
    return { ...this.preview(contents) }
  }

  /** Builds this node's record without incrementing its version. */
  preview({
    claims,
    exclusions,
    witnessed,
    observed,
    kept,
    awarded,
  }: PartialNodeRecord): NodeRecord {
    return {
      kind: 'record',
      ...this.underlay,
      cluster: this.#config.cluster,
      version: { incarnation: this.#incarnation, seqno: this.#seqno },
      name: this.#config.name,
      bootedAtMs: this.#bootedAtMs,
      addresses: this.addresses,
      pools: this.#config.pools,
      claims,
      extras: this.extraPrefixes,
      exclusions,
      witnessed,
      observed,
      kept,
      awarded,
      draining: false,
      software: this.#config.software,
      lists: [],
      moves: this.addressChangeCount,
      ...(this.previousAddresses.length > 0 && { formerly: this.previousAddresses }),
      ...(this.cloneAddresses.length > 0 && { copies: this.cloneAddresses }),
      ...(this.keys && { keys: this.keys }),
      ...(this.staged.length > 0 && { staged: this.staged }),
      ...this.#trust.certificateField,
    }
  }

  refuteFailureReports(): void {
    this.#raiseIncarnation(this.#incarnation + 1)
  }

  setLatestEntry(entry: SignedEntry): void {
    this.#entry = entry
  }

  /**
   * Raises this node's incarnation to override an entry that it did not write, such as an eviction or a clone's record.
   * Returns false, and does nothing, if the last refutation was too recent.
   */
  refute({ version }: RecordOrTombstone, isClone: boolean, now: Millis): boolean {
    if (now < this.#refuteAgainAt) return false
    this.#raiseIncarnation(Math.max(this.#incarnation, version.incarnation) + 1)
    this.#lastRefutationIncarnation = this.#incarnation
    if (isClone) this.#refuteAgainAt = now + cloneOverrideIntervalMs
    return true
  }

  /**
   * True if the record's incarnation number is higher than the number that we used in our last refutation. Such a
   * record proves that another agent is still running under our node id, and has outbid us.
   */
  isOverriddenBy({ version }: NodeRecord): boolean {
    return version.incarnation > this.#lastRefutationIncarnation
  }

  /** True if this agent started later than `clone`, another agent with the same node identity. */
  startedLaterThan(clone: NodeRecord): boolean {
    if (clone.bootedAtMs !== this.#bootedAtMs) return clone.bootedAtMs < this.#bootedAtMs
    // Both agents started in the same millisecond. Break the tie by address, so that both pick the same winner.
    return formatAddresses(clone.nextHops) < formatAddresses(this.#uplink.nextHops)
  }

  #raiseIncarnation(incarnation: number): void {
    this.#incarnation = incarnation
    this.#seqno = 0
    if (incarnation + incarnationsToReserve / 2 > this.#highestReservedIncarnation) {
      this.#highestReservedIncarnation = incarnation + incarnationsToReserve
    }
  }

  get addresses(): string[] {
    const { publicAddresses = [], port } = this.#config
    const all = [...publicAddresses, ...this.#uplink.nextHops].filter((one) => !isLinkLocal(one))
    return [...new Set(all.map((one) => multiaddrOf(one, port)))]
  }
}

const advertisedTunnelSettings = (
  { bridge }: CoreConfig,
  { port, isUsedOnLan }: TunnelConfig,
): AdvertisedTunnelSettings => ({
  port,
  isUsedOnLan,
  hasGateway: bridge !== '',
})

export const formatAddresses = (hops: readonly Address[]): string =>
  hops.map(({ text }) => text).join(', ')
