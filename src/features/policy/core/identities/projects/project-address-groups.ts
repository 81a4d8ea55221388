/**
 * Resolves the project and container names in policies to groups of IP addresses, and keeps the groups up to date.
 *
 * The addresses come from the container lists that nodes publish. Each list is split into chunks called pages, and a
 * page is read again only when:
 * - the page changes;
 * - a policy starts or stops referring to a name on the page;
 * - the page's addresses may have moved to another node.
 */

import type { Base } from '../../../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../../../core/ip/address.ts'
import { parseAddressFast } from '../../../../../core/ip/fast-parser.ts'
import { containsAddress, type Prefix } from '../../../../../core/ip/prefix.ts'
import { InvertedIndex, type PageId } from '../../../../../core/lists/inverted-index.ts'
import { type PagedList, splitPageIntoLines } from '../../../../../core/lists/pages.ts'
import type { NodeId } from '../../../../../core/records/record.ts'
import { type AddressGroup, AddressGroups } from '../../allowed/address-groups.ts'
import { nodeOwningAddress } from '../address-owner.ts'
import type { CachedMemberGuard } from './cached-member-guard.ts'
import {
  decodeProjectNameForDisplay,
  encodedNameEquals,
  encodeNetworkName,
  toAllowlistName,
} from './encoded-names.ts'
import {
  extractSearchKeys,
  isEncodedNetwork,
  isEncodedProjectName,
  parseProjectMember,
  searchKeyForName,
} from './member-list.ts'

/** Tracks whether a name in a `starling.allow` label matches any container's name exactly, including case. */
interface ExactMatchState {
  /** The index pages that have a container with exactly the name in the `starling.allow` label. */
  readonly pageIds: Set<PageId>
  /**
   * True if some container has exactly the name in the `starling.allow` label. The label then admits only exact
   * matches, and not similar spellings such as `Web` for `web`.
   */
  hasExactMatch: boolean
}

/** A reference from one container's rules to an address group. */
export interface AddressGroupReference {
  readonly group: AddressGroup
  /** The search keys (project or container names) that find the group's containers in the lists that nodes publish. */
  readonly keys: readonly string[]
}

export class ProjectAddressGroups {
  readonly groups = new AddressGroups()
  readonly index = new InvertedIndex(extractSearchKeys)
  readonly #base: Base
  readonly #cachedMembers: CachedMemberGuard
  /**
   * The addresses that each page (a chunk of a node's container list) has added to each address group. Used to remove
   * a page's old addresses when the page changes.
   */
  readonly #addressesByPage = new Map<PageId, ReadonlyMap<AddressGroup, ReadonlySet<string>>>()
  /**
   * The subnets that each node held when we last read its list of containers. If a node's subnets change, its list is
   * read again.
   */
  readonly #subnetsByNode = new Map<NodeId, readonly Prefix[]>()
  readonly #stalePages = new Set<PageId>()
  /**
   * For each project or container name, the address groups that refer to the name, and each group's reference count.
   */
  readonly #groupsByKey = new Map<string, Map<AddressGroup, number>>()
  readonly #exactMatches = new WeakMap<AddressGroup, ExactMatchState>()
  readonly #networkGroups = new WeakSet<AddressGroup>()
  #mayHaveMovedAddresses = false
  #hadKeepers = false

  constructor(base: Base, cachedMembers: CachedMemberGuard) {
    this.#base = base
    this.#cachedMembers = cachedMembers
  }

  /** The projects and containers that some rule admits by name. A network's members are isolated themselves. */
  get admittedNames(): string[] {
    return [...this.#groupsByKey.keys()].filter((key) => !isEncodedNetwork(key))
  }

  /** Acquires a reference to the group of a project's container addresses, by its exact name, such as `@Shop`. */
  acquireProjectGroup(encodedProject: string): AddressGroupReference {
    const group = this.groups.acquire(`project ${encodedProject.slice(1)}`)
    group.title = `project ${decodeProjectNameForDisplay(encodedProject)}`
    return this.#addReference(group, [encodedProject])
  }

  /**
   * Returns a reference to the group of addresses that a name in a `starling.allow` label stands for. The name may be
   * a container's or a project's. Similar spellings, such as `Web` for `web`, match only if nothing matches exactly.
   */
  acquireNameGroup(name: string): AddressGroupReference {
    const group = this.groups.acquire(name)
    if (!this.#exactMatches.has(group)) {
      this.#exactMatches.set(group, { pageIds: new Set(), hasExactMatch: false })
      group.title = name.toLowerCase()
    }
    return this.#addReference(group, [name.toLowerCase()])
  }

  /**
   * Acquires a reference to the group of a declared network. If that is the default network of `encodedProject`, the
   * group also has the project's containers that declare no networks.
   */
  acquireNetworkGroup(name: string, encodedProject: string | undefined): AddressGroupReference {
    const word = encodeNetworkName(name)
    const keys = encodedProject ? [word, encodedProject] : [word]
    // The text names the kernel's set, in which a restarted agent finds the last run's members, so it must not change.
    const text = encodedProject ? `${word} ${encodedProject} ~${encodedProject}` : word
    const group = this.groups.acquire(`network ${text}`)
    group.title = `network ${name}`
    this.#networkGroups.add(group)
    return this.#addReference(group, keys)
  }

  release({ group, keys }: AddressGroupReference): void {
    for (const key of keys) this.#adjustReferenceCount(key, group, -1)
    this.groups.release(group)
  }

  /** Stores a node's updated container list. Returns the ids of the index pages that have changed. */
  update(node: NodeId, list: PagedList): PageId[] {
    const places = this.index.update(node, list)
    for (const place of places) this.#stalePages.add(place)
    if (list.size === 0) this.#subnetsByNode.delete(node)
    return places
  }

  /** Called when addresses may have moved from one node to another. */
  handleOwnershipChange(): void {
    this.#mayHaveMovedAddresses = true
  }

  flush(): void {
    for (const node of this.#cachedMembers.update())
      for (const place of this.index.pageIdsOfNode(node)) this.#stalePages.add(place)
    if (this.#mayHaveMovedAddresses) this.#markMovedPagesStale()
    for (const group of this.#rereadStalePages()) {
      const spelling = this.#exactMatches.get(group)
      if (!spelling || spelling.hasExactMatch === spelling.pageIds.size > 0) continue
      spelling.hasExactMatch = !spelling.hasExactMatch
      group.title = spelling.hasExactMatch ? group.text : group.text.toLowerCase()
      this.#markStale(group.text.toLowerCase())
    }
    this.#rereadStalePages()
  }

  /**
   * Finds containers by name. Prefers an exact match, then a case-insensitive one. Failing both, it searches all
   * projects, so that `db` finds `db.shop`.
   */
  find(name: string): { name: string; addresses: string[] }[] {
    const found = new Map<string, string[]>()
    const lower = name.toLowerCase()
    const fits = (word: string) =>
      !isEncodedProjectName(word) && `${searchKeyForName(word)}.`.startsWith(`${lower}.`)
    for (const node of this.index.nodes) {
      for (const member of this.index
        .listOf(node)
        .pages.flatMap(splitPageIntoLines)
        .map(parseProjectMember)) {
        for (const spelling of member.exactNames.filter(fits).map(toAllowlistName)) {
          const texts = this.#filterRoutedTo(node, member.addresses).map(({ text }) => text)
          if (texts.length > 0) found.set(spelling, [...(found.get(spelling) ?? []), ...texts])
        }
      }
    }
    const all = [...found.keys()]
      .sort()
      .map((word) => ({ name: word, addresses: found.get(word) ?? [] }))
    const exact = all.filter((each) => each.name === name)
    const alike = all.filter((each) => each.name.toLowerCase() === lower)
    return [exact, alike].find(({ length }) => length > 0) ?? all
  }

  #addReference(group: AddressGroup, keys: readonly string[]): AddressGroupReference {
    for (const key of keys) this.#adjustReferenceCount(key, group, 1)
    return { group, keys }
  }

  #adjustReferenceCount(key: string, group: AddressGroup, by: 1 | -1): void {
    const groups = this.#groupsByKey.get(key) ?? new Map<AddressGroup, number>()
    const uses = (groups.get(group) ?? 0) + by
    if (uses === 0 || !groups.has(group)) this.#markStale(key)
    if (uses > 0) groups.set(group, uses)
    else groups.delete(group)
    if (groups.size > 0) this.#groupsByKey.set(key, groups)
    else this.#groupsByKey.delete(key)
  }

  #markStale(key: string): void {
    for (const place of this.index.pagesContaining(key)) this.#stalePages.add(place)
  }

  /** Rereads the changed pages of the nodes' container lists, and returns the affected address groups. */
  #rereadStalePages(): Set<AddressGroup> {
    const affectedGroups = new Set<AddressGroup>()
    const additions: [AddressGroup, ReadonlySet<string>][] = []
    for (const place of this.#stalePages) {
      const before =
        this.#addressesByPage.get(place) ?? new Map<AddressGroup, ReadonlySet<string>>()
      for (const group of before.keys()) this.#exactMatches.get(group)?.pageIds.delete(place)
      const after = this.#readPage(place)
      for (const [group, texts] of before)
        for (const text of texts) if (!after.get(group)?.has(text)) group.delete(text)
      for (const group of [...before.keys(), ...after.keys()]) affectedGroups.add(group)
      additions.push(...after)
      if (after.size > 0) this.#addressesByPage.set(place, after)
      else this.#addressesByPage.delete(place)
    }
    this.#stalePages.clear()
    // Apply removals before additions. An address that has moved within a node's list appears as both, and must end up
    // in the group.
    for (const [group, texts] of additions) for (const text of texts) group.add(text)
    return affectedGroups
  }

  #markMovedPagesStale(): void {
    const hasKeepers = !this.#base.cluster.keptAddressOwners.isEmpty
    for (const [node, held] of this.#subnetsByNode) {
      const isSame = subnetsKey(held) === subnetsKey(this.#subnetsOf(node))
      if (isSame && !hasKeepers && !this.#hadKeepers) continue
      this.#subnetsByNode.delete(node)
      for (const place of this.index.pageIdsOfNode(node)) this.#stalePages.add(place)
    }
    this.#hadKeepers = hasKeepers
    this.#mayHaveMovedAddresses = false
  }

  #readPage(place: PageId): Map<AddressGroup, Set<string>> {
    const added = new Map<AddressGroup, Set<string>>()
    const page = this.index.pageById(place)
    if (!page || this.#groupsByKey.size === 0) return added
    const add = (group: AddressGroup, addresses: readonly Address[]): void => {
      const all = added.get(group) ?? new Set()
      for (const address of addresses)
        if (this.#cachedMembers.admits(page.node, group, address)) all.add(address.text)
      added.set(group, all)
    }
    for (const member of splitPageIntoLines(page.text).map(parseProjectMember)) {
      for (const word of member.networks)
        for (const group of this.#groupsByKey.get(word)?.keys() ?? [])
          add(group, this.#filterRoutedTo(page.node, member.addresses))
      for (const word of member.exactNames) {
        const projects = isEncodedProjectName(word) ? this.#groupsByKey.get(word) : undefined
        const names = this.#groupsByKey.get(searchKeyForName(word))
        const addresses = projects || names ? this.#filterRoutedTo(page.node, member.addresses) : []
        if (addresses.length === 0) continue
        for (const group of [...(projects?.keys() ?? []), ...(names?.keys() ?? [])]) {
          if (member.networks.length > 0 && this.#networkGroups.has(group)) continue
          const spelling = this.#exactMatches.get(group)
          if (encodedNameEquals(word, group.text)) spelling?.pageIds.add(place)
          else if (spelling?.hasExactMatch) continue
          add(group, addresses)
        }
      }
    }
    return added
  }

  /**
   * Takes the container addresses that `node` has published (`texts`), and returns those that the cluster routes to
   * `node`. This stops a node from passing off another node's addresses as its own.
   */
  #filterRoutedTo(node: NodeId, texts: readonly string[]): Address[] {
    const held = this.#subnetsByNode.get(node) ?? this.#subnetsOf(node)
    this.#subnetsByNode.set(node, held)
    return texts.flatMap((text) => {
      const address = parseAddressFast(text)
      if (!address) return []
      const isOwn = this.#base.cluster.keptAddressOwners.isEmpty
        ? held.some((subnet) => containsAddress(subnet, address))
        : nodeOwningAddress(this.#base, address) === node
      return isOwn ? address : []
    })
  }

  #subnetsOf(node: NodeId): Prefix[] {
    const { cluster } = this.#base
    return (cluster.records.record(node)?.claims ?? [])
      .map(({ prefix }) => prefix)
      .filter((subnet) => cluster.holder(subnet)?.origin === node)
  }
}

const subnetsKey = (subnets: readonly Prefix[]): string => subnets.map(({ text }) => text).join()
