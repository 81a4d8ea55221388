/** Finds tunnels to hosts behind routers, tests whether they work, and decides who may use them. */

import type { Backoff } from '../backoff.ts'
import { backoffMs } from '../backoff.ts'
import type { NodeRecord } from '../cluster/record.ts'
import type { TunnelConfig } from '../config.ts'
import type { Context } from '../context.ts'
import type { Host } from '../host/networks.ts'
import type { TunnelGuard } from '../host/resources.ts'
import type { Link, RouteTarget } from '../host/route.ts'
import { type Address, isLinkLocal } from '../ip/address.ts'
import { gatewayOf, isSubnet } from '../ip/pool.ts'
import { hostPrefix, outermost, type Prefix, prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { TunnelLack } from '../note.ts'
import type { Millis } from '../rng.ts'

/** The outer addresses of wrapped packets. */
export interface TunnelEnds {
  readonly near: Address
  readonly far: Address
  /** The other host answers at the first address of its subnets. */
  readonly hasGateway: boolean
}

interface Way {
  ends: TunnelEnds
  routed: number
  /** The prefixes that are subnets of its host. */
  readonly claims: Map<string, Prefix>
  /** The host's gateway answered. Until then only the gateway itself is routed through the tunnel. */
  isOpen: boolean
  silences: number
  askAt: Millis
  /** When to use the tunnel untested, if this host still has no subnet to test it from. */
  unaskedAt: Millis
}

/** After this many unanswered tests the host counts as silent. That is a problem, but its routes stay. */
const silencesMax = 4
const probeBackoff: Backoff = { minMs: 200, maxMs: 30_000 }
/** A host that has no subnet after this time may not get one, for example because the pool is full. */
const claimMs = 5_000
/**
 * How often a working tunnel is tested again. With more than `recheckedMax` tunnels the interval grows, so that about
 * one is tested every 4 s.
 */
const recheckMs = 60_000
const recheckedMax = 16
const askedMax = 64

export class Tunnels {
  readonly #context: Context
  readonly #config: TunnelConfig | undefined
  readonly #host: Host
  /** By outer address of the other host. */
  readonly #ways = new Map<string, Way>()
  readonly #fars = new PrefixTrie<true>()
  readonly #routed = new Map<string, { readonly prefix: Prefix; readonly ends: TunnelEnds }>()
  /** Gateways of untested tunnels, which are the only addresses routed there. */
  readonly #gateways = new Map<string, Way>()
  isUsed = false
  #near: readonly Address[] = []
  #sources: readonly Address[] = []
  #revision = 0
  #isAsking = false

  constructor(context: Context, host: Host) {
    this.#context = context
    this.#config = context.config.tunnel
    this.#host = host
  }

  get revision(): number {
    return this.#revision
  }

  isDevice(name: string): boolean {
    return name === this.#config?.device
  }

  get link(): Link | undefined {
    return this.#config && this.#host.linkNamed(this.#config.device)
  }

  get isOverIpv6(): boolean {
    return [...this.#ways.values()].some(({ ends }) => ends.far.family === 6)
  }

  /** Sets the addresses at which routers know this host. Returns true if that changes anything. */
  relocate(nextHops: readonly Address[]): boolean {
    const near = nextHops.filter((hop) => !isLinkLocal(hop))
    if (textOf(near) === textOf(this.#near)) return false
    this.#near = near
    return this.#config !== undefined
  }

  /** Updates the source address for packets of the host itself. The other end accepts only some of them. */
  addressesChanged(): void {
    const { bridge, pools } = this.#context.config
    const link = this.#config && this.#host.linkNamed(bridge)
    const held = link ? [...this.#host.addresses()] : []
    this.#sources = held.flatMap(({ ifindex, address, length }) => {
      const network = prefix(address.family, address.value, length)
      const isGateway = ifindex === link?.ifindex && gatewayOf(network).text === address.text
      return isGateway && pools.some((pool) => isSubnet(pool, network)) ? [address] : []
    })
  }

  /** Both ends must choose the same addresses. Otherwise strict reverse path filtering drops one direction. */
  endsTo({ tunnel, nextHops, claims }: NodeRecord): TunnelEnds | TunnelLack {
    if (!this.#config) return 'off'
    if (!tunnel) return 'not-offered'
    if (tunnel.port !== this.#config.port) return 'other-port'
    for (const family of [4, 6] as const) {
      const [near, far] = [this.#near, nextHops].map((hops) =>
        hops.find((hop) => hop.family === family && !isLinkLocal(hop)),
      )
      if (near && far) return { near, far, hasGateway: tunnel.hasGateway && claims.length > 0 }
    }
    return 'no-address'
  }

  /**
   * Routes `prefix` through the tunnel `ends`, or through none. `isClaim`: the prefix has a gateway for tests.
   * `stands`: the kernel has this route from an earlier run. Returns the prefixes whose routes change, and the outer
   * addresses that were added or removed.
   */
  put(
    { prefix: routed, isClaim }: { readonly prefix: Prefix; readonly isClaim: boolean },
    ends: TunnelEnds | undefined,
    stands: () => boolean,
  ): { readonly prefixes: readonly Prefix[]; readonly fars: readonly Address[] } {
    const before = this.#routed.get(routed.text)
    if (before ? ends && isSame(before.ends, ends) : !ends) return nothing
    this.#revision += 1
    const changes = { prefixes: [] as Prefix[], fars: [] as Address[] }
    if (before) this.#leave(routed, before.ends, changes)
    if (ends) {
      this.#routed.set(routed.text, { prefix: routed, ends })
      const way = this.#enter(ends, changes)
      if (isClaim) this.#addGateway(way, routed, changes)
      // Without a gateway on both sides the containers' path cannot be tested.
      if (!way.isOpen && (!ends.hasGateway || this.#context.config.bridge === '' || stands())) {
        way.isOpen = true
        changes.prefixes.push(...this.#behind(way))
      }
    } else this.#routed.delete(routed.text)
    this.isUsed = this.#routed.size > 0
    this.#context.wake('host')
    return changes
  }

  #enter(ends: TunnelEnds, changes: Changes): Way {
    const { far } = ends
    let way = this.#ways.get(far.text)
    if (!way) {
      const { now } = this.#context
      const fresh = { isOpen: false, silences: 0, askAt: now, unaskedAt: now + claimMs }
      way = { ends, routed: 0, claims: new Map(), ...fresh }
      this.#ways.set(far.text, way)
      this.#fars.set(hostPrefix(far), true)
      changes.fars.push(far)
    }
    way.routed += 1
    // The host's prefixes switch to a new outer address one after the other.
    way.ends = ends
    return way
  }

  #addGateway(way: Way, claim: Prefix, changes: Changes): void {
    way.claims.set(claim.text, claim)
    const gateway = hostPrefix(gatewayOf(claim))
    this.#gateways.set(gateway.text, way)
    changes.prefixes.push(gateway)
  }

  #leave(routed: Prefix, { far }: TunnelEnds, changes: Changes): void {
    const way = this.#ways.get(far.text)
    if (!way) return
    if (way.claims.delete(routed.text)) {
      const gateway = hostPrefix(gatewayOf(routed))
      this.#gateways.delete(gateway.text)
      changes.prefixes.push(gateway)
    }
    way.routed -= 1
    if (way.routed > 0) return
    this.#ways.delete(far.text)
    this.#fars.delete(hostPrefix(far))
    changes.fars.push(far)
  }

  get prefixes(): Prefix[] {
    return [
      ...[...this.#routed.values()].map(({ prefix: routed }) => routed),
      ...[...this.#ways.values()].flatMap(gatewaysOf),
    ]
  }

  /** True if a route to `prefix` would capture wrapped packets themselves. */
  swallows(candidate: Prefix): boolean {
    return !this.#fars.covered(candidate).next().done
  }

  /** Gateways of tunnels that have not been tested yet. */
  get asked(): Prefix[] {
    return [...this.#ways.values()].flatMap((way) => (way.isOpen ? [] : gatewaysOf(way)))
  }

  isAsked({ text }: Pick<Prefix, 'text'>): boolean {
    return this.#gateways.get(text)?.isOpen === false
  }

  /** The other end may still answer for the first time. */
  isUntried({ far }: TunnelEnds): boolean {
    const way = this.#ways.get(far.text)
    return way !== undefined && !way.isOpen && way.silences < silencesMax
  }

  isSilent({ far }: TunnelEnds): boolean {
    const way = this.#ways.get(far.text)
    return !way || way.silences >= silencesMax
  }

  /** Undefined if no tunnel leads to the prefix, or not yet. */
  target(to: Prefix): RouteTarget | undefined {
    const routed = this.#routed.get(to.text)
    const way = routed ? this.#ways.get(routed.ends.far.text) : this.#gateways.get(to.text)
    const { link } = this
    // Once the tunnel works, the route to the subnet includes the gateway.
    const isRouted = routed ? way?.isOpen === true : way?.isOpen === false
    if (!way || !link?.up || !isRouted) return undefined
    const { near, far } = way.ends
    const id = this.#config?.id ?? 0
    const source = this.#sources.find(({ family }) => family === to.family)
    return { type: 'tunnel', id, near, far, ifindex: link.ifindex, source }
  }

  /** The hosts that may send into the tunnel, each with its prefixes. */
  get senders(): TunnelGuard['senders'] {
    const sent = Map.groupBy(this.#routed.values(), ({ ends }) => ends.far.text)
    return [...sent.values()].flatMap((all) =>
      outermost(all.map((one) => one.prefix)).flatMap((inner) =>
        all.slice(0, 1).map(({ ends }) => ({ address: ends.far, prefix: inner })),
      ),
    )
  }

  /** Returns the prefixes whose routes change. */
  flush(isRouted: (gateway: Prefix) => boolean): Prefix[] {
    const moved = this.#openUnasked()
    this.#ask(isRouted)
    this.#context.dueAt('tunnels', this.#dueAt)
    return moved
  }

  get #dueAt(): Millis {
    let next = Number.POSITIVE_INFINITY
    for (const way of this.#ways.values()) {
      const at = this.#isUnasked(way) ? way.unaskedAt : way.askAt
      if (at > this.#context.now && at < next) next = at
    }
    return next
  }

  /** Tunnels that this host cannot test without a subnet. Its announced prefixes still need them. */
  #openUnasked(): Prefix[] {
    const ways = [...this.#ways.values()].filter(
      (way) => this.#isUnasked(way) && way.unaskedAt <= this.#context.now,
    )
    for (const way of ways) way.isOpen = true
    return ways.flatMap((way) => [...gatewaysOf(way), ...this.#behind(way)])
  }

  #isUnasked({ isOpen }: Way): boolean {
    return !isOpen && this.#sources.length === 0
  }

  #ask(isRouted: (gateway: Prefix) => boolean): void {
    const { now } = this.#context
    if (this.#isAsking || !this.link?.up || this.#sources.length === 0) return
    const gateways: Address[] = []
    for (const way of this.#ways.values()) {
      if (way.askAt > now || !way.ends.hasGateway || gateways.length >= askedMax) continue
      const gateway = [...way.claims.values()]
        .map(gatewayOf)
        .find(
          (one) =>
            this.#sources.some(({ family }) => family === one.family) &&
            (way.isOpen || isRouted(hostPrefix(one))),
        )
      if (gateway) gateways.push(gateway)
      // Writing the gateway's route leads back here.
      else if (way.isOpen) way.askAt = now + probeBackoff.maxMs
    }
    if (gateways.length === 0) return
    this.#isAsking = true
    this.#context.emit({ type: 'reach-gateways', gateways })
  }

  reached(asked: readonly Address[], answering: readonly Address[]): Prefix[] {
    const { now } = this.#context
    const moved: Prefix[] = []
    this.#isAsking = false
    for (const gateway of asked) {
      const way = this.#gateways.get(hostPrefix(gateway).text)
      if (!way) continue
      const wasWorking = way.isOpen && way.silences < silencesMax
      if (answering.some(({ text }) => text === gateway.text)) {
        way.isOpen = true
        way.silences = 0
        way.askAt = now + recheckMs * Math.max(1, this.#ways.size / recheckedMax)
      } else {
        way.silences += 1
        way.askAt = now + backoffMs(probeBackoff, way.silences)
      }
      const isNews = way.silences === 0 ? !wasWorking : way.silences === silencesMax
      if (isNews) moved.push(...gatewaysOf(way), ...this.#behind(way))
    }
    return moved
  }

  #behind({ ends: { far } }: Way): Prefix[] {
    return [...this.#routed.values()]
      .filter(({ ends }) => ends.far.text === far.text)
      .map(({ prefix: routed }) => routed)
  }
}

interface Changes {
  readonly prefixes: Prefix[]
  readonly fars: Address[]
}

const nothing: Readonly<Changes> = { prefixes: [], fars: [] }

const gatewaysOf = ({ claims }: Way): Prefix[] =>
  [...claims.values()].map((claim) => hostPrefix(gatewayOf(claim)))

const isSame = (a: TunnelEnds, b: TunnelEnds): boolean =>
  a.near.text === b.near.text && a.far.text === b.far.text && a.hasGateway === b.hasGateway

const textOf = (all: readonly Address[]): string => all.map(({ text }) => text).join()
