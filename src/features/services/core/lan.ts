/** Finds the LAN addresses that this host may hold, and who else may. */

import type { Base } from '../../../core/feature-part.ts'
import { type Address, bitsOf } from '../../../core/ip/address.ts'
import { holds, prefix } from '../../../core/ip/prefix.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import type { Problem } from '../../../core/note.ts'
import { isSameSite, type NodeId } from '../../../core/records/record.ts'
import type { Context } from '../../../core/step/context.ts'
import { compareTexts } from '../../../core/text/order.ts'
import type { Directory, Service } from './directory.ts'
import type { Neighbour, Seat } from './election.ts'
import { titleOf } from './labels.ts'
import type { LanOffer, LanTenure } from './listing.ts'
import type { OwnContainer } from './own-containers.ts'
import { type Layout, spreadOf } from './rules.ts'

/** The outcome of this host's elections, by address. */
export interface LanOutcome {
  readonly held: ReadonlyMap<string, LanTenure>
  /** Another machine answers for these. */
  readonly taken: readonly string[]
}

interface Wish {
  readonly service: string
  readonly address: Address
  readonly containers: readonly OwnContainer[]
}

export class Lan {
  /** As the last review has found them. */
  seats: readonly Omit<Seat, 'isGuarded' | 'isCutOff'>[] = []
  spreads: Layout['lan'] = []
  readonly #context: Context
  readonly #base: Base
  readonly #directory: Directory
  /** The services for which some node offers a LAN address. */
  readonly #offered = new Set<string>()
  /** Kernels before 5.18 do not say who has added an address. */
  readonly #added: Set<string>
  #outcome: LanOutcome
  #wishes: readonly Wish[] = []

  constructor(context: Context, base: Base, directory: Directory) {
    this.#context = context
    this.#base = base
    this.#directory = directory
    const stored = directory.listingsOf(context.config.self).flatMap(({ lan }) => lan)
    const held = new Map(
      stored.flatMap(({ address, tenure }) => (tenure ? [[address.text, tenure]] : [])),
    )
    this.#outcome = { held, taken: [] }
    this.#added = new Set(held.keys())
  }

  get isWished(): boolean {
    return this.#wishes.length > 0
  }

  /** The addresses of this or the last run that the host has. */
  get held(): (Neighbour & { readonly tenure: LanTenure })[] {
    return this.#base.kernel.router.host.addresses().flatMap(({ address, ifindex, length }) => {
      const tenure = length === bitsOf(address.family) && this.#outcome.held.get(address.text)
      return tenure ? { address, ifindex, tenure } : []
    })
  }

  judged(outcome: LanOutcome): void {
    this.#outcome = outcome
    for (const text of outcome.held.keys()) this.#added.add(text)
  }

  indexed(name: string): void {
    const isOffered = this.#directory.get(name)?.listings.some(([, { lan }]) => lan.length > 0)
    if (isOffered) this.#offered.add(name)
    else this.#offered.delete(name)
  }

  serviceAt(address: Address): Service | undefined {
    return this.#directory.get(this.#offers().get(address.text)?.[0]?.service ?? '')
  }

  wish(containers: readonly OwnContainer[]): void {
    const all = containers.flatMap((container) =>
      container.labels.lan.map(({ address }) => ({ address, container })),
    )
    const grouped = Map.groupBy(
      all,
      ({ address, container }) => `${container.service} ${address.text}`,
    )
    this.#wishes = [...grouped.values()].map((same) => {
      const [{ address, container }] = same as [(typeof same)[number]]
      return { service: container.service, address, containers: same.map((each) => each.container) }
    })
  }

  readonly offersOf = (name: string): LanOffer[] =>
    this.#wishes
      .filter((wish) => wish.service === name && this.#placeOf(wish) && targetsOf(wish).length > 0)
      .map(({ address }) => ({ address, tenure: this.#outcome.held.get(address.text) }))

  /** Expects the directory to have this node's offers. */
  review(): Problem[] {
    const { self } = this.#context.config
    const seats: (typeof this.seats)[number][] = []
    const spreads = new Map<string, Layout['lan'][number]>()
    const byAddress = this.isWished ? this.#offers() : undefined
    const problems = this.#wishes.flatMap((wish): Problem | [] => {
      const { address, service, containers } = wish
      const offers = byAddress?.get(address.text) ?? []
      const [owner] = offers.toSorted(
        (a, b) => Number(!a.tenure) - Number(!b.tenure) || compareTexts(a.service, b.service),
      )
      const others = offers.filter((each) => each.service === service && each.node !== self)
      const [place, targets] = [this.#placeOf(wish), targetsOf(wish)]
      const refused = (cause: string): Problem => ({
        ...{ code: 'lan-address-refused', address: address.text, cause },
        container: containers[0]?.name ?? '',
      })
      if (owner && owner.service !== service)
        return refused(`the service ${titleOf(owner.service)} has it`)
      if (this.#isHosts(address)) return refused('this host has it for another purpose')
      if (!this.#context.config.pools.some((pool) => pool.prefix.family === address.family))
        return refused(`the cluster has no IPv${address.family} pool`)
      if (!place)
        return others.length > 0 || targets.length === 0
          ? []
          : refused('no host with a ready container is on that LAN')
      const ports = containers.flatMap(({ labels }) =>
        labels.lan.flatMap((each) => (each.address.text === address.text ? each.ports : [])),
      )
      const distinct = new Map(ports.map((port) => [Object.values(port).join(), port]))
      spreads.set(address.text, { ...spreadOf(address, targets), ports: [...distinct.values()] })
      const rank = others.filter(
        ({ node, tenure }) => !tenure && node < self && this.#base.liveness.of(node) === 'alive',
      ).length
      const holders = others.flatMap(({ tenure }) => tenure ?? [])
      const news = others.map(({ node, tenure }) => `${node} ${tenure?.since}`).join()
      if (targets.length > 0) seats.push({ address, ...place, rank, holders, others: news })
      return this.#outcome.taken.includes(address.text)
        ? refused('another machine answers for it')
        : []
    })
    // The host's own ports stay closed until the address is gone.
    for (const { address } of this.#base.kernel.router.host.addresses())
      if (this.#added.has(address.text) && !this.#isHosts(address) && !spreads.has(address.text))
        spreads.set(address.text, { ...spreadOf(address, []), ports: [] })
    this.seats = seats
    this.spreads = [...spreads.values()]
    return problems
  }

  /** Groups this site's offers by address. Another site may have a LAN with the same addresses. */
  #offers(): Map<string, (LanOffer & { service: string; node: NodeId })[]> {
    const { cluster, liveness, own } = this.#base
    const counts = (node: NodeId) =>
      node === this.#context.config.self ||
      (!isGone(liveness.of(node)) && isSameSite(cluster.records.record(node) ?? {}, own.underlay))
    const all = [...this.#offered].flatMap((service) =>
      (this.#directory.get(service)?.listings ?? []).flatMap(([node, { lan }]) =>
        counts(node) ? lan.map((offer) => ({ ...offer, service, node })) : [],
      ),
    )
    return Map.groupBy(all, ({ address }) => address.text)
  }

  #placeOf({ address }: Wish): Pick<Seat, 'ifindex' | 'host'> | undefined {
    const { host } = this.#base.kernel.router
    const found = host.addresses().find((each) => {
      const { up, carrier } = host.link(each.ifindex) ?? {}
      const isThere = holds(prefix(each.address.family, each.address.value, each.length), address)
      return isThere && up && carrier && !each.owned && each.address.text !== address.text
    })
    return found && !this.#isHosts(address)
      ? { ifindex: found.ifindex, host: found.address }
      : undefined
  }

  /** True if the operator or another program has given the host this address. */
  #isHosts({ text, family }: Address): boolean {
    return this.#base.kernel.router.host
      .addresses()
      .some(
        ({ address, length, owned }) =>
          address.text === text && !(length === bitsOf(family) && (owned || this.#added.has(text))),
      )
  }
}

const targetsOf = ({ address: { family }, containers }: Wish): Address[] =>
  containers.flatMap(({ backends }) =>
    backends.flatMap(({ address, unready }) =>
      address.family === family && !unready ? address : [],
    ),
  )
