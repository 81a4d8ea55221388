/** Fills the groups of projects and names from the member lists of all nodes. */

import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { holds, type Prefix } from '../../../core/ip/prefix.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { type Group, Groups } from './groups.ts'
import { ownerOf } from './lists.ts'
import { basesOf, isExact, membersIn } from './member-list.ts'
import { isExactly, projectText, spellingOf } from './member-words.ts'

interface Listed {
  readonly list: string
  /** The subnets of the list that its node held when it was read. */
  held: readonly Prefix[]
  /** The addresses that the list has put into each group. */
  added: ReadonlyMap<Group, ReadonlySet<string>>
}

/**
 * The groups that words belong to. A key is the word of a project, the same after `~` for an inexact list, or a name in
 * lower case.
 */
type Wanted = Map<string, Set<Group>>

/** How a label spells a name. */
interface Spelling {
  /** The nodes on which somebody is called exactly so. */
  readonly nodes: Set<NodeId>
  /** The group leaves out other spellings. */
  isBinding: boolean
}

export class Members {
  readonly groups = new Groups()
  readonly #base: Base
  readonly #byNode = new Map<NodeId, Listed>()
  readonly #stale = new Set<NodeId>()
  #wanted: Wanted = new Map()
  #nextWanted: Wanted = new Map()
  readonly #spellings = new WeakMap<Group, Spelling>()
  #isTouched = false
  #hadKeepers = false

  constructor(base: Base) {
    this.#base = base
  }

  /** Only containers of the project, not those that have its name by chance. `dnsWord`: what inexact lists call it. */
  project(word: string, dnsWord: string | undefined): Group {
    const group = this.groups.use(`project ${word.slice(1)}`)
    group.title = `project ${projectText(word)}`
    for (const key of dnsWord ? [word, `~${dnsWord}`] : [word]) this.#want(key, group)
    return group
  }

  /** The containers with this name, and the project. Another spelling counts only while nobody has this one. */
  named(name: string): Group {
    const group = this.groups.use(name)
    this.#want(name.toLowerCase(), group)
    if (this.#spellings.has(group)) return group
    this.#spellings.set(group, { nodes: new Set(), isBinding: false })
    group.title = name.toLowerCase()
    return group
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
    const [before, after] = [this.#wanted, this.#nextWanted].map(
      (wanted) =>
        new Set(
          [...wanted].flatMap(([key, groups]) => [...groups].map(({ text }) => `${key} ${text}`)),
        ),
    ) as [Set<string>, Set<string>]
    const changed = [...before, ...after].filter((each) => before.has(each) !== after.has(each))
    this.#wanted = this.#nextWanted
    this.#nextWanted = new Map()
    this.groups.settle()
    if (changed.length === 0) return
    // Each launch of a job has a word of its own in inexact lists, and most clusters have none of those.
    const concernsAll = changed.some((each) => !each.startsWith('~'))
    for (const [node, { list }] of this.#byNode)
      if (concernsAll || !isExact(list)) this.#stale.add(node)
  }

  flush(): void {
    if (this.#isTouched) this.#findMoved()
    if (this.#stale.size === 0) return
    this.#readStale()
    const changed = [...this.groups.all()].flatMap((group) => {
      const spelling = this.#spellings.get(group)
      if (!spelling || spelling.isBinding === spelling.nodes.size > 0) return []
      spelling.isBinding = !spelling.isBinding
      group.title = spelling.isBinding ? group.text : group.text.toLowerCase()
      return group
    })
    if (changed.length === 0) return
    for (const node of this.#byNode.keys()) this.#stale.add(node)
    this.#readStale()
  }

  /** Returns the name itself if it exists, and otherwise that name in any letter case, or else in each project. */
  find(name: string): { name: string; addresses: string[] }[] {
    const found = new Map<string, string[]>()
    const lower = name.toLowerCase()
    const fits = (word: string) =>
      !word.startsWith('@') && `${spellingOf(word).toLowerCase()}.`.startsWith(`${lower}.`)
    for (const [node, listed] of this.#byNode) {
      for (const [word, addresses] of membersIn(listed.list, fits)) {
        const texts = this.#routedTo(node, listed, addresses)
        const spelling = spellingOf(word)
        if (texts.length > 0) found.set(spelling, [...(found.get(spelling) ?? []), ...texts])
      }
    }
    const all = [...found].map(([word, addresses]) => ({ name: word, addresses }))
    const exact = all.filter((each) => each.name === name)
    const alike = all.filter((each) => each.name.toLowerCase() === lower)
    return [exact, alike].find(({ length }) => length > 0) ?? all
  }

  #want(key: string, group: Group): void {
    this.#nextWanted.set(key, (this.#nextWanted.get(key) ?? new Set<Group>()).add(group))
  }

  #readStale(): void {
    const additions: [Group, ReadonlySet<string>][] = []
    for (const node of this.#stale) {
      const listed = this.#byNode.get(node)
      if (!listed) continue
      const before = listed.added
      for (const group of before.keys()) this.#spellings.get(group)?.nodes.delete(node)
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
    const isListExact = isExact(listed.list)
    const projectsOf = (word: string) =>
      word.startsWith('@') ? this.#wanted.get(isListExact ? word : `~${word}`) : undefined
    const namesOf = (word: string) => this.#wanted.get(spellingOf(word).toLowerCase())
    const isWanted = (word: string) => Boolean(projectsOf(word) ?? namesOf(word))
    const added = new Map<Group, Set<string>>()
    for (const [word, addresses] of membersIn(listed.list, isWanted)) {
      const texts = this.#routedTo(node, listed, addresses)
      if (texts.length === 0) continue
      for (const group of [...(projectsOf(word) ?? []), ...(namesOf(word) ?? [])]) {
        const spelling = isListExact ? this.#spellings.get(group) : undefined
        if (isExactly(word, group.text)) spelling?.nodes.add(node)
        else if (spelling?.isBinding) continue
        added.set(group, new Set([...(added.get(group) ?? []), ...texts]))
      }
    }
    return added
  }

  /** A node can list only addresses whose packets go to it. */
  #routedTo(node: NodeId, { held }: Listed, addresses: readonly Address[]): string[] {
    const isOwn = (address: Address): boolean =>
      this.#base.cluster.keepers.isEmpty
        ? held.some((subnet) => holds(subnet, address))
        : ownerOf(this.#base, address) === node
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
