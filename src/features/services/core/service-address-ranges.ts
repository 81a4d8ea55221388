/** Decides which parts of the pools hold service addresses, and chooses the address of a new service. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { exclusionsThatApplyToAnyPool } from '../../../core/claims/subnets.ts'
import { type Address, address, addressBitLength } from '../../../core/ip/address.ts'
import type { Pool } from '../../../core/ip/pool.ts'
import {
  contains,
  outermostPrefixes,
  overlaps,
  type Prefix,
  prefix,
} from '../../../core/ip/prefix.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { fnv1aWithFinalizer } from '../../../core/text/fnv1a.ts'

const blockSizeMax = 65_536
const triesPerBlock = 64
/**
 * The search for a free service address goes through the pool in equal-sized blocks. It gives up after this many
 * blocks, because an IPv6 pool has too many to try them all.
 */
const maxBlocksToSearch = 1_024

export class ServiceAddressRanges {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #usabilityCache = new Map<
    string,
    { readonly subnet: Prefix; readonly isUsable: boolean }
  >()

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
  }

  /**
   * True if a service may use the address: it is in a pool, but not in any node's subnet. This depends only on the
   * published node records, so that all nodes agree.
   */
  readonly isUsable = (requested: Address): boolean => {
    const subnet = this.#base.cluster.subnetOf(requested)
    if (!subnet) return false
    const isUsable = this.holderNameOf(subnet) === undefined
    if (!this.#usabilityCache.has(subnet.text))
      this.#usabilityCache.set(subnet.text, { subnet, isUsable })
    return isUsable
  }

  /**
   * True if the cached results of `isUsable` are out of date. For example, a service address becomes unusable when a
   * node claims the subnet around it.
   */
  haveChanged(): boolean {
    const evaluated = [...this.#usabilityCache.values()]
    const isOutdated =
      evaluated.length > this.#context.config.limits.routes ||
      evaluated.some(
        ({ subnet, isUsable }) => isUsable !== (this.holderNameOf(subnet) === undefined),
      )
    if (isOutdated) this.#usabilityCache.clear()
    return isOutdated
  }

  /** Returns the name of the node that has a confirmed claim on the subnet. */
  holderNameOf(subnet: Prefix): string | undefined {
    const { cluster } = this.#base
    const holder = cluster.holder(subnet)
    return holder?.claim.state === 'confirmed' ? cluster.records.nameOf(holder.origin) : undefined
  }

  /**
   * Returns the ranges to reserve for service addresses. Where possible, each of the given subnets is rounded up to a
   * larger block. Subnets that overlap this host's other networks or routes are left out.
   */
  rangesCovering(subnets: readonly Prefix[]): Prefix[] {
    const { pools, limits } = this.#context.config
    const ranges = pools.flatMap((pool) => {
      const own = this.#prefixesUsedLocally(pool)
      const isFree = (range: Prefix) => !own.some((each) => overlaps(each, range))
      const found: Prefix[] = []
      for (const subnet of subnets.filter((each) => contains(pool.prefix, each))) {
        // Fast path: skip a subnet if the last range in `found` already contains it, which is the usual case.
        const previous = found.at(-1)
        if (previous && contains(previous, subnet)) continue
        const block = prefix(subnet.family, subnet.first, blockLengthOf(pool))
        if (isFree(block) && !this.#base.cluster.holder(block)) found.push(block)
        else if (isFree(subnet)) found.push(subnet)
      }
      return found
    })
    return outermostPrefixes(ranges).slice(0, limits.routes)
  }

  /**
   * Chooses an address for a new service. `inUse` lists the subnets that already have service addresses.
   *
   * Hosts claim subnets from the bottom of the pool, so services use the highest free block to stay out of their way.
   * A hash of the service's name picks the address within that block, so all nodes choose the same address.
   */
  chooseAddress(
    pool: Pool,
    service: string,
    { inUse, isTaken }: { inUse: readonly Prefix[]; isTaken(candidate: Address): boolean },
  ): Address | undefined {
    const { family } = pool.prefix
    const { cluster } = this.#base
    const blockOf = ({ first }: Prefix) => prefix(family, first, blockLengthOf(pool))
    const reserved = inUse.filter((subnet) => subnet.family === family).map(blockOf)
    const excluded = cluster.records
      .records()
      .flatMap(({ exclusions }) => exclusionsThatApplyToAnyPool([pool], exclusions))
    const own = this.#prefixesUsedLocally(pool)
    for (const length of new Set([blockLengthOf(pool), pool.subnetLength])) {
      let last = pool.prefix.last
      for (let count = 0; count < maxBlocksToSearch && last >= pool.prefix.first; count += 1) {
        const block = prefix(family, last, length)
        // Ignore nodes' excluded ranges if the block is reserved for services. Such a block is excluded only to keep
        // it free for services.
        const others = reserved.some((each) => contains(each, block)) ? [] : excluded
        const obstacle =
          cluster.holder(block)?.claim.prefix ??
          [...own, ...others].find((each) => overlaps(each, block))
        const found = obstacle
          ? undefined
          : [...candidatesIn(block, service)].find((each) => !isTaken(each))
        if (found) return found
        last = (obstacle && contains(obstacle, block) ? obstacle : block).first - 1n
      }
    }
    return undefined
  }

  /**
   * Returns the parts of the pool that this host already uses. That includes its own networks and subnets, any
   * prefixes that nodes announce, and routes to individual remote containers.
   */
  #prefixesUsedLocally({ prefix: pool }: Pool): Prefix[] {
    const { kernel, own } = this.#base
    return [
      ...kernel.localNetworks(pool),
      ...kernel.additionalRoutes,
      ...kernel.subnets,
      ...own.extraPrefixes,
    ].filter((each) => overlaps(each, pool) && !contains(each, pool))
  }
}

export const isInRanges = (
  ranges: readonly Prefix[],
  { family, value }: Omit<Address, 'text'>,
): boolean =>
  ranges.some((range) => range.family === family && range.first <= value && value <= range.last)

/**
 * Returns the prefix length of a block that is set aside for service addresses. A block is normally 1/64 of the pool.
 * In the usual pool of 1,024 subnets, it takes 16 and leaves 1,008 for hosts.
 */
const blockLengthOf = ({ prefix: { family, length }, subnetLength }: Pool): number =>
  Math.min(subnetLength, Math.max(length + 6, addressBitLength(family) - Math.log2(blockSizeMax)))

/**
 * Yields candidate addresses for a service within the prefix, by hashing the service's name. Skips addresses whose
 * last byte is 0 or 255, because they look like network or broadcast addresses.
 */
function* candidatesIn({ family, first, last }: Prefix, service: string): Generator<Address> {
  const size = Math.min(blockSizeMax, Number(last - first) + 1)
  for (let tries = 0; tries < triesPerBlock; tries += 1) {
    const value = first + BigInt(fnv1aWithFinalizer(`${tries} ${service}`) % size)
    if (value % 256n !== 0n && value % 256n !== 255n) yield address(family, value)
  }
}
