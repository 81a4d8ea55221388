/** Keeps the groups of Pods up to date. One changed Pod changes only its own elements. */

import { type Group, Groups } from './groups.ts'
import { namedPortElement } from './isolation.ts'
import {
  matches,
  type Pairs,
  type Pod,
  type PortName,
  type Profile,
  type Selection,
  selectionText,
  valuesIn,
} from './objects.ts'

export class PodGroups {
  readonly groups = new Groups()
  readonly #meanings = new WeakMap<Group, Selection | PortName>()
  readonly #namespaces = new Map<string, Pairs>()
  /** By address, as the API server says. */
  readonly #reported = new Map<string, Pod>()
  /** By the addresses of this host's leases, which are known sooner and better. */
  #leased: ReadonlyMap<string, Pod | undefined> = new Map()

  use(meaning: Selection | PortName): Group {
    const hasPorts = meaning.kind === 'name'
    const text = hasPorts ? portKey(meaning) : selectionText(meaning)
    const group = this.groups.use(text, { hasPorts })
    this.#meanings.set(group, meaning)
    return group
  }

  /** Called when the rules have named all their groups. */
  settle(): void {
    const added = this.groups.settle()
    if (added.length === 0) return
    const groupsOf = this.#matcher(added)
    this.#forEach((address, { profile }) => {
      for (const group of groupsOf(profile))
        for (const element of this.#elements(group, address, profile)) group.add(element)
    })
  }

  reportedAt(address: string): Pod | undefined {
    return this.#reported.get(address)
  }

  podChanged(before: Pod | undefined, after: Pod | undefined): void {
    const [had, has] = [addressesOf(before), addressesOf(after)]
    for (const address of new Set([...had, ...has])) {
      const was = this.#at(address)
      const holder = this.#reported.get(address)
      // The Pod that had the address before may still be listed, for example while its node is down.
      const isNewest =
        !holder || holder === before || (after?.createdSeconds ?? 0) >= holder.createdSeconds
      if (after && has.includes(address) && isNewest) this.#reported.set(address, after)
      else if (holder === before) this.#reported.delete(address)
      this.#move(address, was, this.#at(address))
    }
  }

  leased(pods: ReadonlyMap<string, Pod | undefined>): void {
    const addresses = new Set([...this.#leased.keys(), ...pods.keys()])
    const before = [...addresses].map((address) => [address, this.#at(address)] as const)
    this.#leased = pods
    for (const [address, was] of before) this.#move(address, was, this.#at(address))
  }

  namespaceChanged(name: string, labels: Pairs | undefined): void {
    const covering = () =>
      new Set([...this.groups.all()].filter((group) => this.#covers(group, name)))
    const before = covering()
    if (labels === undefined) this.#namespaces.delete(name)
    else this.#namespaces.set(name, labels)
    const after = covering()
    const changed = [...before, ...after].filter((group) => before.has(group) !== after.has(group))
    if (changed.length === 0) return
    this.#forEach((address, { profile }) => {
      if (profile.namespace !== name) return
      for (const group of changed) {
        if (after.has(group) && this.#selects(group, profile)) group.add(address)
        else group.delete(address)
      }
    })
  }

  #at(address: string): Pod | undefined {
    return (this.#leased.has(address) ? this.#leased : this.#reported).get(address)
  }

  #forEach(visit: (address: string, pod: Pod) => void): void {
    for (const [address, pod] of this.#reported) if (!this.#leased.has(address)) visit(address, pod)
    for (const [address, pod] of this.#leased) if (pod) visit(address, pod)
  }

  #move(address: string, before: Pod | undefined, after: Pod | undefined): void {
    if (before?.profile === after?.profile) return
    for (const group of this.groups.all()) {
      const [had, has] = [before, after].map((pod) =>
        pod && this.#covers(group, pod.profile.namespace) && this.#selects(group, pod.profile)
          ? this.#elements(group, address, pod.profile)
          : [],
      )
      for (const element of had ?? []) if (!has?.includes(element)) group.delete(element)
      for (const element of has ?? []) group.add(element)
    }
  }

  /** Matches each namespace and each profile only once. */
  #matcher(groups: readonly Group[]): (profile: Profile) => readonly Group[] {
    const byNamespace = new Map<string, readonly Group[]>()
    const byProfile = new Map<Profile, readonly Group[]>()
    return (profile) => {
      const { namespace } = profile
      const covering =
        byNamespace.get(namespace) ?? groups.filter((group) => this.#covers(group, namespace))
      const found =
        byProfile.get(profile) ?? covering.filter((group) => this.#selects(group, profile))
      byNamespace.set(namespace, covering)
      if (covering.length > 0) byProfile.set(profile, found)
      return found
    }
  }

  /** A namespace that is not known yet matches no selector, not even one that asks for a missing label. */
  #covers(group: Group, namespace: string): boolean {
    const meaning = this.#meanings.get(group)
    if (meaning?.kind !== 'pods') return true
    if (typeof meaning.namespaces === 'string') return meaning.namespaces === namespace
    const labels = this.#namespaces.get(namespace)
    return labels !== undefined && matches(meaning.namespaces, labels)
  }

  #selects(group: Group, { labels }: Profile): boolean {
    const meaning = this.#meanings.get(group)
    return meaning?.kind !== 'pods' || matches(meaning.pods, labels)
  }

  #elements(group: Group, address: string, { ports }: Profile): string[] {
    if (!group.hasPorts) return [address]
    return valuesIn(ports, group.text).map((port) => namedPortElement(address, port))
  }
}

export const portKey = ({ name, protocol }: Pick<PortName, 'name' | 'protocol'>): string =>
  `${name}/${protocol}`

export const addressesOf = (pod: Pod | undefined): string[] =>
  pod?.addresses ? pod.addresses.split(',') : []
