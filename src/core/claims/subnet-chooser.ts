/** Chooses a free subnet of an address pool, for this node or to offer to a joining node. */

import type { TrustStore } from '../admission/trust-store.ts'
import { isSubnetOfPool, type Pool } from '../ip/pool.ts'
import { overlaps, type Prefix } from '../ip/prefix.ts'
import type { PrefixTrie } from '../ip/prefix-trie.ts'
import type { HostInventory } from '../liveness/host-inventory.ts'
import type { NodeRecord } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { ClusterState } from './cluster-state.ts'
import {
  buildTrieOfExcludedPrefixes,
  exclusionsThatApplyToPool,
  findNthFreeSubnet,
  subnetsOverlappingHostNetworks,
} from './subnets.ts'

export interface SubnetChooserDeps {
  readonly cluster: ClusterState
  readonly trust: TrustStore
  readonly inventory: HostInventory
  localNetworks(pool: Prefix): readonly Prefix[]
}

/**
 * A node can ask others to avoid parts of the pool. If that leaves no subnet free, we search again and ignore the
 * greediest nodes. Each value is the largest fraction of the pool that one node may block during that search.
 */
const exclusionShareLimits = [1, 15 / 16, 1 / 2, 0] as const

export class SubnetChooser {
  readonly #context: AgentContext
  readonly #deps: SubnetChooserDeps
  /** The free subnets that a peer suggested when this node joined. Only the first offer is remembered. */
  #offeredSubnets: readonly Prefix[] = []

  constructor(context: AgentContext, deps: SubnetChooserDeps) {
    this.#context = context
    this.#deps = deps
  }

  /**
   * Remembers the free subnets that a peer has suggested to this node. Only the first offer is kept. A peer offers
   * different subnets to each joining node, so that they do not claim the same one.
   */
  rememberOffer(subnets: readonly Prefix[]): void {
    if (this.#offeredSubnets.length === 0) this.#offeredSubnets = subnets
  }

  /**
   * Picks a free subnet. A peer may have offered this node a subnet when it joined. That offer is discarded after this
   * call, so that it is tried only once.
   */
  choose(pool: Pool, skipCount: number): Prefix | undefined {
    const chosen = this.findFree(pool, skipCount)
    this.#offeredSubnets = this.#offeredSubnets.filter(
      ({ family }) => family !== pool.prefix.family,
    )
    return chosen
  }

  /**
   * Returns a free subnet. A subnet that was set aside for this node comes first. If there is none, the search skips
   * `skipCount` free subnets, leaving them to other nodes.
   *
   * Never picks a subnet that a certificate assigns to another node. If possible, also avoids subnets that conflict
   * with other nodes' networks or pools.
   */
  findFree(pool: Pool, skipCount: number): Prefix | undefined {
    for (const shareMax of exclusionShareLimits) {
      const free = this.#findFreeOutsideExclusions(pool, skipCount, shareMax)
      if (free) return free
    }
    return undefined
  }

  /**
   * Returns subnets to offer to a joining node: the lowest free subnet of each pool. Subnets that overlap `taken` are
   * skipped.
   */
  findSubnetsToOffer(taken: readonly Prefix[]): Prefix[] {
    return this.#context.config.pools.flatMap((pool) => {
      const avoided = this.#prefixesToAvoid(pool, 1, taken)
      const occupyingPrefix = (subnet: Prefix) =>
        avoided.overlapping(subnet).next().value ?? this.#deps.cluster.holder(subnet)?.claim.prefix
      return findNthFreeSubnet(pool, 0, { occupyingPrefix }) ?? []
    })
  }

  /**
   * True if this node should drop its unconfirmed claim to `prefix`, because some host uses the range for another
   * purpose. This host's own exclusions always apply. Another host's exclusions apply only if we have a free subnet to
   * move to.
   */
  isExcluded(pool: Pool, prefix: Prefix): boolean {
    const overlapsPrefix = (exclusion: Prefix) => overlaps(exclusion, prefix)
    if (this.#ownExclusions(pool).some(overlapsPrefix)) return true
    return exclusionShareLimits.some(
      (shareMax) =>
        this.#exclusionsOfOthers(pool, shareMax).some(overlapsPrefix) &&
        this.#findFreeOutsideExclusions(pool, 0, shareMax),
    )
  }

  /** Returns the names of the nodes that have asked everyone to avoid this subnet. */
  namesOfExcludingNodes(pool: Pool, subnet: Prefix): string[] {
    return this.#otherRecordsWithExclusions
      .filter(({ exclusions }) =>
        exclusionsThatApplyToPool(exclusions, pool).some((each) => overlaps(each, subnet)),
      )
      .map(({ name }) => name)
  }

  #findFreeOutsideExclusions(pool: Pool, skipCount: number, shareMax: number): Prefix | undefined {
    const avoided = this.#prefixesToAvoid(pool, shareMax, [])
    const { cluster, trust, inventory } = this.#deps
    const { self } = this.#context.config
    const assigned = inventory.assignedSubnet(pool)
    const occupyingPrefix = (subnet: Prefix): Prefix | undefined => {
      const [exclusion] = avoided.overlapping(subnet)
      if (exclusion) return exclusion
      if ((trust.assigneeOf(subnet) ?? self) !== self) return subnet
      if (shareMax > 0 && subnet !== assigned && inventory.isAssigned(subnet)) return subnet
      const winner = cluster.holder(subnet)
      if (!winner || winner.origin === self) return undefined
      const { prefix } = winner.claim
      return shareMax > 0 || isSubnetOfPool(pool, prefix) ? prefix : undefined
    }
    const pinned = trust.ownPinnedSubnet(pool.prefix.family)
    const preferred = [
      assigned ?? [],
      this.#offeredSubnets.filter((each) => isSubnetOfPool(pool, each)),
    ].flat()
    if (!pinned)
      return (
        preferred.find((each) => !occupyingPrefix(each)) ??
        findNthFreeSubnet(pool, skipCount, { occupyingPrefix })
      )
    if (avoided.overlaps(pinned)) return undefined
    // If the operator has assigned (pinned) the subnet to this node, claim it even if another node holds it.
    return trust.assigneeOf(pinned) === self || !occupyingPrefix(pinned) ? pinned : undefined
  }

  #prefixesToAvoid(pool: Pool, shareMax: number, taken: readonly Prefix[]): PrefixTrie<Prefix> {
    const ofOthers = this.#exclusionsOfOthers(pool, shareMax)
    return buildTrieOfExcludedPrefixes([...taken, ...this.#ownExclusions(pool), ...ofOthers])
  }

  #ownExclusions(pool: Pool): Prefix[] {
    return subnetsOverlappingHostNetworks(pool, this.#deps.localNetworks(pool.prefix), [])
  }

  #exclusionsOfOthers(pool: Pool, shareMax: number): Prefix[] {
    return this.#otherRecordsWithExclusions.flatMap(({ exclusions, kept }) => {
      // Avoid the ranges that another node cannot route (`exclusions`), and any former subnet that its containers
      // still use (`kept`).
      const inUse = kept.map(({ prefix }) => prefix)
      return [exclusions, inUse].flatMap((each) => exclusionsThatApplyToPool(each, pool, shareMax))
    })
  }

  get #otherRecordsWithExclusions(): NodeRecord[] {
    const { self } = this.#context.config
    return this.#deps.cluster.records
      .recordsWithExclusions()
      .filter(({ origin }) => origin !== self)
  }
}
