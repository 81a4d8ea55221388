/**
 * Maintains the address groups for Pod selectors and named ports. A change to a Pod updates only that Pod's elements.
 */

import { type AddressGroup, AddressGroups } from './groups.ts'
import { formatNftAddressPortPair } from './isolation.ts'
import {
  describePodSelection,
  matchesSelector,
  type PackedKeyValues,
  type Pod,
  type PodSelection,
  type PortName,
  type SharedPodAttributes,
  valuesForKey,
} from './objects.ts'
import { PodIndex } from './pod-index.ts'

type Meaning = PodSelection | PortName

export class PodAddressGroups {
  readonly groups = new AddressGroups()
  readonly index = new PodIndex((...change) => this.#move(...change))
  readonly #meanings = new WeakMap<AddressGroup, Meaning>()
  readonly #namespaces = new Map<string, PackedKeyValues>()
  /** The number of Pod addresses, by namespace and then by profile (the labels and named ports that replicas share). */
  readonly #addresses = new Map<string, Map<SharedPodAttributes, number>>()

  use(meaning: Meaning): AddressGroup {
    const group = this.groups.use(textOf(meaning), { hasPorts: meaning.kind === 'name' })
    this.#meanings.set(group, meaning)
    return group
  }

  /**
   * Returns the key and the member count of the address group that `meaning` describes, without creating the group.
   */
  sizeOf(meaning: Meaning): readonly [text: string, members: number] {
    const text = textOf(meaning)
    const known = this.groups.find(text)
    if (known) return [text, known.size]
    let size = 0
    for (const [namespace, profiles] of this.#addresses) {
      if (!this.#covers(meaning, namespace)) continue
      for (const [profile, count] of profiles) {
        const each =
          meaning.kind === 'name'
            ? valuesForKey(profile.ports, text).length
            : Number(selects(meaning, profile))
        size += each * count
      }
    }
    return [text, size]
  }

  /**
   * Drops the address groups that no rule uses, and fills new groups with the addresses of matching Pods. Call it
   * after every rule has requested its groups through `use`.
   */
  settle(): void {
    const added = this.groups.settle()
    if (added.length === 0) return
    const groupsOf = this.#matcher(added)
    this.index.forEach((address, { profile }) => {
      for (const group of groupsOf(profile))
        for (const element of this.#elements(group, address, profile)) group.add(element)
    })
  }

  namespaceChanged(name: string, labels: PackedKeyValues | undefined): void {
    const covering = () =>
      new Set(
        [...this.groups.all()].filter((group) => this.#covers(this.#meanings.get(group), name)),
      )
    const before = covering()
    if (labels === undefined) this.#namespaces.delete(name)
    else this.#namespaces.set(name, labels)
    const after = covering()
    const changed = [...before, ...after].filter((group) => before.has(group) !== after.has(group))
    if (changed.length === 0) return
    this.index.forEach((address, { profile }) => {
      if (profile.namespace !== name) return
      for (const group of changed) {
        if (after.has(group) && selects(this.#meanings.get(group), profile)) group.add(address)
        else group.delete(address)
      }
    })
  }

  #move(address: string, before: Pod | undefined, after: Pod | undefined): void {
    if (before?.profile === after?.profile) return
    if (before) this.#count(before.profile, -1)
    if (after) this.#count(after.profile, 1)
    for (const group of this.groups.all()) {
      const [had, has] = [before, after].map((pod) =>
        pod &&
        this.#covers(this.#meanings.get(group), pod.profile.namespace) &&
        selects(this.#meanings.get(group), pod.profile)
          ? this.#elements(group, address, pod.profile)
          : [],
      )
      for (const element of had ?? []) if (!has?.includes(element)) group.delete(element)
      for (const element of has ?? []) group.add(element)
    }
  }

  #count(profile: SharedPodAttributes, more: number): void {
    const profiles =
      this.#addresses.get(profile.namespace) ?? new Map<SharedPodAttributes, number>()
    const count = (profiles.get(profile) ?? 0) + more
    if (count > 0) profiles.set(profile, count)
    else profiles.delete(profile)
    if (profiles.size > 0) this.#addresses.set(profile.namespace, profiles)
    else this.#addresses.delete(profile.namespace)
  }

  /**
   * Returns a function that finds which of `groups` a Pod belongs to, given its profile (namespace, labels and named
   * ports). Results are cached per namespace and per profile.
   */
  #matcher(
    groups: readonly AddressGroup[],
  ): (profile: SharedPodAttributes) => readonly AddressGroup[] {
    const byNamespace = new Map<string, readonly AddressGroup[]>()
    const byProfile = new Map<SharedPodAttributes, readonly AddressGroup[]>()
    return (profile) => {
      const { namespace } = profile
      const covering =
        byNamespace.get(namespace) ??
        groups.filter((group) => this.#covers(this.#meanings.get(group), namespace))
      const found =
        byProfile.get(profile) ??
        covering.filter((group) => selects(this.#meanings.get(group), profile))
      byNamespace.set(namespace, covering)
      if (covering.length > 0) byProfile.set(profile, found)
      return found
    }
  }

  /**
   * True if the Pod group described by `meaning` can include Pods from `namespace`. If the namespace's labels are
   * unknown, no label selector matches, not even one that only requires a label to be absent.
   */
  #covers(meaning: Meaning | undefined, namespace: string): boolean {
    if (meaning?.kind !== 'pods') return true
    if (typeof meaning.namespaces === 'string') return meaning.namespaces === namespace
    const labels = this.#namespaces.get(namespace)
    return labels !== undefined && matchesSelector(meaning.namespaces, labels)
  }

  #elements(group: AddressGroup, address: string, { ports }: SharedPodAttributes): string[] {
    if (!group.hasPorts) return [address]
    return valuesForKey(ports, group.text).map((port) => formatNftAddressPortPair(address, port))
  }
}

const selects = (meaning: Meaning | undefined, { labels }: SharedPodAttributes): boolean =>
  meaning?.kind !== 'pods' || matchesSelector(meaning.pods, labels)

const textOf = (meaning: Meaning): string =>
  meaning.kind === 'name' ? namedPortKey(meaning) : describePodSelection(meaning)

export const namedPortKey = ({ name, protocol }: Pick<PortName, 'name' | 'protocol'>): string =>
  `${name}/${protocol}`
