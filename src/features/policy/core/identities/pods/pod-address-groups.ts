/**
 * Maintains the set of addresses that matches each Pod selector and named port. The sets are updated incrementally as
 * Pods change.
 */

import { type AddressGroup, AddressGroups } from '../../allowed/address-groups.ts'
import { formatNftAddressPortPair } from '../../allowed/network-policy.ts'
import {
  describePodSelection,
  matchesLabelSelector,
  type Pod,
  type PodSelection,
  type PortName,
  type SerializedKeyValuePairs,
  type SharedPodAttributes,
  valuesForKey,
} from './kubernetes-objects.ts'
import { PodIndex } from './pod-index.ts'

type GroupDefinition = PodSelection | PortName

export class PodAddressGroups {
  readonly groups = new AddressGroups()
  readonly index = new PodIndex((...change) => this.#handleAddressMoved(...change))
  readonly #definitions = new WeakMap<AddressGroup, GroupDefinition>()
  readonly #namespaceLabels = new Map<string, SerializedKeyValuePairs>()
  /** The number of Pod addresses, by namespace and then by profile (the labels and named ports that replicas share). */
  readonly #addressCounts = new Map<string, Map<SharedPodAttributes, number>>()

  use(definition: GroupDefinition): AddressGroup {
    const group = this.groups.use(groupKeyOf(definition), { hasPorts: definition.kind === 'name' })
    this.#definitions.set(group, definition)
    return group
  }

  /**
   * Returns the key and the member count of the address group that `definition` describes, without creating the group.
   */
  sizeOf(definition: GroupDefinition): readonly [text: string, members: number] {
    const text = groupKeyOf(definition)
    const known = this.groups.find(text)
    if (known) return [text, known.size]
    let size = 0
    for (const [namespace, profiles] of this.#addressCounts) {
      if (!this.#matchesNamespace(definition, namespace)) continue
      for (const [profile, count] of profiles) {
        const each =
          definition.kind === 'name'
            ? valuesForKey(profile.ports, text).length
            : Number(matchesPodLabels(definition, profile))
        size += each * count
      }
    }
    return [text, size]
  }

  /**
   * Drops the address groups that no rule uses, and fills new groups with the addresses of matching Pods. Call it
   * after every rule has requested its groups through `use`.
   */
  pruneAndPopulate(): void {
    const added = this.groups.dropUnused()
    if (added.length === 0) return
    const groupsOf = this.#createGroupMatcher(added)
    this.index.forEach((address, { profile }) => {
      for (const group of groupsOf(profile))
        for (const element of this.#elements(group, address, profile)) group.add(element)
    })
  }

  updateNamespace(name: string, labels: SerializedKeyValuePairs | undefined): void {
    const covering = () =>
      new Set(
        [...this.groups.all()].filter((group) =>
          this.#matchesNamespace(this.#definitions.get(group), name),
        ),
      )
    const before = covering()
    if (labels === undefined) this.#namespaceLabels.delete(name)
    else this.#namespaceLabels.set(name, labels)
    const after = covering()
    const changed = [...before, ...after].filter((group) => before.has(group) !== after.has(group))
    if (changed.length === 0) return
    this.index.forEach((address, { profile }) => {
      if (profile.namespace !== name) return
      for (const group of changed) {
        if (after.has(group) && matchesPodLabels(this.#definitions.get(group), profile))
          group.add(address)
        else group.delete(address)
      }
    })
  }

  #handleAddressMoved(address: string, before: Pod | undefined, after: Pod | undefined): void {
    if (before?.profile === after?.profile) return
    if (before) this.#adjustAddressCount(before.profile, -1)
    if (after) this.#adjustAddressCount(after.profile, 1)
    for (const group of this.groups.all()) {
      const [had, has] = [before, after].map((pod) =>
        pod &&
        this.#matchesNamespace(this.#definitions.get(group), pod.profile.namespace) &&
        matchesPodLabels(this.#definitions.get(group), pod.profile)
          ? this.#elements(group, address, pod.profile)
          : [],
      )
      for (const element of had ?? []) if (!has?.includes(element)) group.delete(element)
      for (const element of has ?? []) group.add(element)
    }
  }

  #adjustAddressCount(profile: SharedPodAttributes, delta: number): void {
    const profiles =
      this.#addressCounts.get(profile.namespace) ?? new Map<SharedPodAttributes, number>()
    const count = (profiles.get(profile) ?? 0) + delta
    if (count > 0) profiles.set(profile, count)
    else profiles.delete(profile)
    if (profiles.size > 0) this.#addressCounts.set(profile.namespace, profiles)
    else this.#addressCounts.delete(profile.namespace)
  }

  /**
   * Returns a function that finds which of `groups` a Pod belongs to, given its profile (namespace, labels and named
   * ports). Results are cached per namespace and per profile.
   */
  #createGroupMatcher(
    groups: readonly AddressGroup[],
  ): (profile: SharedPodAttributes) => readonly AddressGroup[] {
    const byNamespace = new Map<string, readonly AddressGroup[]>()
    const byProfile = new Map<SharedPodAttributes, readonly AddressGroup[]>()
    return (profile) => {
      const { namespace } = profile
      const covering =
        byNamespace.get(namespace) ??
        groups.filter((group) => this.#matchesNamespace(this.#definitions.get(group), namespace))
      const found =
        byProfile.get(profile) ??
        covering.filter((group) => matchesPodLabels(this.#definitions.get(group), profile))
      byNamespace.set(namespace, covering)
      if (covering.length > 0) byProfile.set(profile, found)
      return found
    }
  }

  /**
   * True if the Pod group described by `definition` can include Pods from `namespace`. If the namespace's labels are
   * unknown, no label selector matches, not even one that only requires a label to be absent.
   */
  #matchesNamespace(definition: GroupDefinition | undefined, namespace: string): boolean {
    if (definition?.kind !== 'pods') return true
    if (typeof definition.namespaces === 'string') return definition.namespaces === namespace
    const labels = this.#namespaceLabels.get(namespace)
    return labels !== undefined && matchesLabelSelector(definition.namespaces, labels)
  }

  #elements(group: AddressGroup, address: string, { ports }: SharedPodAttributes): string[] {
    if (!group.hasPorts) return [address]
    return valuesForKey(ports, group.text).map((port) => formatNftAddressPortPair(address, port))
  }
}

const matchesPodLabels = (
  definition: GroupDefinition | undefined,
  { labels }: SharedPodAttributes,
): boolean => definition?.kind !== 'pods' || matchesLabelSelector(definition.pods, labels)

const groupKeyOf = (definition: GroupDefinition): string =>
  definition.kind === 'name' ? namedPortKey(definition) : describePodSelection(definition)

export const namedPortKey = ({ name, protocol }: Pick<PortName, 'name' | 'protocol'>): string =>
  `${name}/${protocol}`
