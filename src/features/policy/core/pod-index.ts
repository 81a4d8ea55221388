/**
 * Maps addresses to Pods. If sources disagree, this node's leases win. Next comes the Pod list published by the node
 * that owns the address, and last the Kubernetes API server.
 */

import { isEqual } from '../../../core/step/equal.ts'
import type { Pod } from './objects.ts'

/**
 * Identifies a Pod that a node has published as one of its own. Besides the key, the node and creation time must
 * match, so that a recreated Pod is not mistaken for the old one.
 */
export interface PodReference extends Pick<Pod, 'node' | 'createdSeconds'> {
  readonly key: string
}

export type AddressMovedHandler = (
  address: string,
  before: Pod | undefined,
  after: Pod | undefined,
) => void

export class PodIndex {
  readonly #moved: AddressMovedHandler
  readonly #pods = new Map<string, Pod>()
  /** Maps each address to the newest Pod that lists the address in its status. */
  readonly #reported = new Map<string, Pod>()
  /**
   * For each address that several Pods report, holds every Pod except the newest, sorted from newer to older.
   * Duplicates occur because the API server may keep a dead Pod while its node is down.
   */
  readonly #rivals = new Map<string, Pod[]>()
  readonly #published = new Map<string, PodReference>()
  /**
   * Maps each Pod's key to the addresses that nodes have published for that Pod. The reverse index of `#published`.
   */
  readonly #publishedFor = new Map<string, readonly string[]>()
  #leased: ReadonlyMap<string, Pod | undefined> = new Map()

  constructor(moved: AddressMovedHandler) {
    this.#moved = moved
  }

  pod(key: string): Pod | undefined {
    return this.#pods.get(key)
  }

  reportedAt(address: string): Pod | undefined {
    return this.#reported.get(address)
  }

  /** Updates a Pod in the index. Returns true if any of the Pod's old or new addresses is leased on this node. */
  podChanged(key: string, after: Pod | undefined): boolean {
    const before = this.#pods.get(key)
    const had = podAddressesOf(before)
    const has = podAddressesOf(after)
    const published = this.#publishedFor.get(key) ?? []
    this.#changing([...had, ...has, ...published], () => {
      if (after) this.#pods.set(key, after)
      else this.#pods.delete(key)
      for (const address of new Set([...had, ...has]))
        this.#replace(address, before, has.includes(address) ? after : undefined)
    })
    return [...had, ...has].some((address) => this.#leased.has(address))
  }

  published(address: string, place: PodReference | undefined): void {
    const old = this.#published.get(address)
    if (isEqual(old, place)) return
    this.#changing([address], () => {
      if (place) this.#published.set(address, place)
      else this.#published.delete(address)
    })
    for (const key of new Set([old?.key, place?.key].flatMap((each) => each || []))) {
      const others = this.#publishedFor.get(key)?.filter((each) => each !== address) ?? []
      const all = key === place?.key ? [...others, address] : others
      if (all.length > 0) this.#publishedFor.set(key, all)
      else this.#publishedFor.delete(key)
    }
  }

  leased(pods: ReadonlyMap<string, Pod | undefined>): void {
    this.#changing([...this.#leased.keys(), ...pods.keys()], () => {
      this.#leased = pods
    })
  }

  forEach(visit: (address: string, pod: Pod) => void): void {
    const known = new Set([...this.#leased.keys(), ...this.#published.keys()])
    for (const [address, pod] of this.#reported) if (!known.has(address)) visit(address, pod)
    for (const address of known) {
      const pod = this.#at(address)
      if (pod) visit(address, pod)
    }
  }

  #at(address: string): Pod | undefined {
    if (this.#leased.has(address)) return this.#leased.get(address)
    const place = this.#published.get(address)
    if (!place) return this.#reported.get(address)
    const pod = this.#pods.get(place.key)
    return pod?.node === place.node && pod.createdSeconds === place.createdSeconds ? pod : undefined
  }

  #replace(address: string, before: Pod | undefined, after: Pod | undefined): void {
    const [newest, ...rivals] = [
      after,
      this.#reported.get(address),
      ...(this.#rivals.get(address) ?? []),
    ]
      .flatMap((pod) => (pod && pod !== before ? pod : []))
      .sort((a, b) => b.createdSeconds - a.createdSeconds)
    if (newest) this.#reported.set(address, newest)
    else this.#reported.delete(address)
    if (rivals.length > 0) this.#rivals.set(address, rivals)
    else this.#rivals.delete(address)
  }

  #changing(addresses: readonly string[], change: () => void): void {
    const before = new Map(addresses.map((address) => [address, this.#at(address)]))
    change()
    for (const [address, was] of before) this.#moved(address, was, this.#at(address))
  }
}

export const podAddressesOf = (pod: Pod | undefined): string[] =>
  pod?.addresses ? pod.addresses.split(',') : []
