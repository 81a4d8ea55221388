/** The sets of addresses that policy rules refer to. A group exists only while a local container needs it. */

import type { Family } from '../../../../core/ip/address.ts'
import { fnv1a } from '../../../../core/text/fnv1a.ts'
import { allocateUniqueName } from './object-names.ts'

export class AddressGroups {
  /** Increases whenever an address is added to or removed from any of the address groups. */
  revision = 0
  #byKey = new Map<string, AddressGroup>()
  #used = new Map<string, AddressGroup>()
  readonly #names = new Set<string>()
  readonly #referenceCounts = new WeakMap<AddressGroup, number>()

  /**
   * Returns the address group whose key is `text`, creating it if needed. If `hasPorts` is true, the group holds
   * (address, port) pairs.
   */
  use(text: string, { hasPorts = false } = {}): AddressGroup {
    const group = this.#used.get(text) ?? this.#byKey.get(text) ?? this.#create(text, { hasPorts })
    this.#used.set(text, group)
    return group
  }

  /**
   * Returns the address group whose key is `text`, creating it if needed, and increments its reference count. The
   * group exists until every `acquire` has been matched by a `release`. Do not combine this method with `dropUnused`,
   * which drops groups regardless of their reference counts.
   */
  acquire(text: string): AddressGroup {
    const group = this.#byKey.get(text) ?? this.#create(text, { hasPorts: false })
    this.#byKey.set(text, group)
    this.#referenceCounts.set(group, (this.#referenceCounts.get(group) ?? 0) + 1)
    return group
  }

  release(group: AddressGroup): void {
    const holds = (this.#referenceCounts.get(group) ?? 0) - 1
    this.#referenceCounts.set(group, holds)
    if (holds > 0) return
    this.#byKey.delete(group.text)
    this.#names.delete(group.name)
  }

  /**
   * Drops every address group that was not requested with `use()` since the last call to this method. Returns the
   * groups created since that call, which have no addresses yet.
   */
  dropUnused(): AddressGroup[] {
    const added = [...this.#used.values()].filter(({ text }) => !this.#byKey.has(text))
    for (const { text, name } of this.all()) if (!this.#used.has(text)) this.#names.delete(name)
    this.#byKey = this.#used
    this.#used = new Map()
    return added
  }

  /** The number of elements in all groups. */
  get size(): number {
    return [...this.all()].reduce((sum, { size }) => sum + size, 0)
  }

  find(text: string): AddressGroup | undefined {
    return this.#byKey.get(text)
  }

  all(): Iterable<AddressGroup> {
    return this.#byKey.values()
  }

  #create(text: string, { hasPorts }: Pick<AddressGroup, 'hasPorts'>): AddressGroup {
    return new AddressGroup(
      { text, hasPorts, name: allocateUniqueName('group', fnv1a(text), this.#names) },
      this,
    )
  }
}

export class AddressGroup {
  readonly text: string
  /** A description of the group for users. */
  title: string
  /** The name of the group's nftables set. */
  readonly name: string
  readonly hasPorts: boolean
  /** A cache key for data derived from this group. It is replaced by a new object whenever the group changes. */
  version: object = {}
  readonly #groups: AddressGroups
  readonly #sets = { 4: new Set<string>(), 6: new Set<string>() }
  readonly #cachedElements: Record<Family, readonly string[] | undefined> = { 4: [], 6: [] }

  constructor(facts: Pick<AddressGroup, 'text' | 'name' | 'hasPorts'>, groups: AddressGroups) {
    this.text = facts.text
    this.title = facts.text
    this.name = facts.name
    this.hasPorts = facts.hasPorts
    this.#groups = groups
  }

  get size(): number {
    return this.#sets[4].size + this.#sets[6].size
  }

  has(element: string): boolean {
    return this.#sets[familyOf(element)].has(element)
  }

  /**
   * Returns the elements of one family. The same array is returned until the group changes, so that the nftables writer
   * can skip unchanged sets.
   */
  elements(family: Family): readonly string[] {
    const list = this.#cachedElements[family] ?? [...this.#sets[family]]
    this.#cachedElements[family] = list
    return list
  }

  add(element: string): void {
    if (this.has(element)) return
    this.#sets[familyOf(element)].add(element)
    this.#invalidateCaches(element)
  }

  delete(element: string): void {
    if (this.#sets[familyOf(element)].delete(element)) this.#invalidateCaches(element)
  }

  #invalidateCaches(element: string): void {
    this.#cachedElements[familyOf(element)] = undefined
    this.version = {}
    this.#groups.revision += 1
  }
}

const familyOf = (element: string): Family => (element.includes(':') ? 6 : 4)
