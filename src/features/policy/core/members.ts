/** Fills the groups of projects and names from the member lists of all nodes. */

import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { holds, type Prefix } from '../../../core/ip/prefix.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { type Group, Groups } from './groups.ts'
import { basesOf, membersIn } from './member-list.ts'

interface Listed {
  readonly list: string
  /** The subnets of the list that its node held when it was read. */
  held: readonly Prefix[]
  /** The addresses that the list has put into each group. */
  added: ReadonlyMap<Group, ReadonlySet<string>>
}

export class Members {
  readonly groups = new Groups()
  readonly #base: Base
  readonly #byNode = new Map<NodeId, Listed>()
  readonly #stale = new Set<NodeId>()
  #isTouched = false
  #hadKeepers = false

  constructor(base: Base) {
    this.#base = base
  }

  /** Only containers of the project, not those that have its name by chance. */
  project(project: string): Group {
    return this.groups.use(`project ${project}`)
  }

  /** The containers with this name, and the project. */
  named(name: string): Group {
    return this.groups.use(name)
  }

  update(node: NodeId, list = ''): void {
    const { list: before = '', added = new Map() } = this.#byNode.get(node) ?? {}
    if (list === before) return
    this.#byNode.set(node, { list, held: [], added })
    this.#stale.add(node)
  }

  /** Called when addresses may be routed to other nodes than before. */
  touched(): void {
    this.#isTouched = true
  }

  /** Called when the rules have named all their groups. */
  settle(): void {
    if (this.groups.settle().length === 0) return
    for (const node of this.#byNode.keys()) this.#stale.add(node)
  }

  flush(): void {
    if (this.#isTouched) this.#findMoved()
    const additions: [Group, ReadonlySet<string>][] = []
    for (const node of this.#stale) {
      const listed = this.#byNode.get(node)
      if (!listed) continue
      const before = listed.added
      listed.held = this.#heldBy(node, listed.list)
      listed.added = this.#read(node, listed)
      for (const [group, texts] of before)
        for (const text of texts) if (!listed.added.get(group)?.has(text)) group.delete(text)
      additions.push(...listed.added)
      if (listed.list === '') this.#byNode.delete(node)
    }
    this.#stale.clear()
    // After all removals, because an address may go from one node to another.
    for (const [group, texts] of additions) for (const text of texts) group.add(text)
  }

  /** Returns the name itself if it exists, and otherwise that name in each project. */
  find(name: string): { name: string; addresses: string[] }[] {
    const found = new Map<string, string[]>()
    const fits = (word: string) => word === name || word.startsWith(`${name}.`)
    for (const [node, listed] of this.#byNode) {
      for (const [word, addresses] of membersIn(listed.list, fits)) {
        const texts = this.#routedTo(node, listed, addresses)
        if (texts.length > 0) found.set(word, [...(found.get(word) ?? []), ...texts])
      }
    }
    return [...found]
      .filter(([word]) => word === name || !found.has(name))
      .map(([word, addresses]) => ({ name: word, addresses }))
  }

  #findMoved(): void {
    const hasKeepers = !this.#base.cluster.keepers.isEmpty
    for (const [node, { list, held }] of this.#byNode) {
      const isSame = textOf(held) === textOf(this.#heldBy(node, list))
      if (hasKeepers || this.#hadKeepers || !isSame) this.#stale.add(node)
    }
    this.#hadKeepers = hasKeepers
    this.#isTouched = false
  }

  #read(node: NodeId, listed: Listed): Map<Group, Set<string>> {
    const added = new Map<Group, Set<string>>()
    const isWanted = (word: string) => this.#groupsOf(word).length > 0
    for (const [word, addresses] of membersIn(listed.list, isWanted)) {
      const texts = this.#routedTo(node, listed, addresses)
      for (const group of this.#groupsOf(word))
        added.set(group, new Set([...(added.get(group) ?? []), ...texts]))
    }
    return added
  }

  #groupsOf(word: string): Group[] {
    const texts = word.startsWith('@') ? [word.slice(1), `project ${word.slice(1)}`] : [word]
    return texts.flatMap((text) => this.groups.find(text) ?? [])
  }

  /** A node can list only addresses whose packets go to it. */
  #routedTo(node: NodeId, { held }: Listed, addresses: readonly Address[]): string[] {
    const { cluster, liveness } = this.#base
    const ownerOf = (address: Address): NodeId | undefined => {
      const subnet = cluster.subnetOf(address)
      const holder = subnet && cluster.holder(subnet)?.origin
      return cluster.ownerOf(address, holder, (each) => isGone(liveness.of(each)))
    }
    const isOwn = (address: Address): boolean =>
      cluster.keepers.isEmpty
        ? held.some((subnet) => holds(subnet, address))
        : ownerOf(address) === node
    return addresses.filter(isOwn).map(({ text }) => text)
  }

  #heldBy(node: NodeId, list: string): Prefix[] {
    const { cluster } = this.#base
    return basesOf(list)
      .flatMap((base) => (base && cluster.subnetOf(base)) ?? [])
      .filter((subnet) => cluster.holder(subnet)?.origin === node)
  }
}

const textOf = (subnets: readonly Prefix[]): string => subnets.map(({ text }) => text).join()
