/**
 * Maps addresses to Pods. If sources disagree, this node's leases win. Next comes the Pod list published by the node
 * that owns the address, and last the Kubernetes API server.
 */

import { isDeepEqual } from '../../../../../core/step/equal.ts'
import type { Pod } from './kubernetes-objects.ts'

/** Identifies a Pod. The node and the creation time distinguish it from a recreated Pod with the same name. */
export interface PodReference extends Pick<Pod, 'node' | 'createdSeconds'> {
  readonly key: string
}

export type AddressMovedHandler = (
  address: string,
  before: Pod | undefined,
  after: Pod | undefined,
) => void

export class PodIndex {
  readonly #onAddressMoved: AddressMovedHandler
  readonly #pods = new Map<string, Pod>()
  /** Maps each address to the newest Pod that lists the address in its status. */
  readonly #newestPodByAddress = new Map<string, Pod>()
  /**
   * If several Pods have the same address, this holds all but the newest, from newer to older. Duplicates occur
   * because the API server may keep a dead Pod while its node is down.
   */
  readonly #olderPodsByAddress = new Map<string, Pod[]>()
  readonly #published = new Map<string, PodReference>()
  /**
   * Maps each Pod's key to the addresses that nodes have published for that Pod. The reverse index of `#published`.
   */
  readonly #publishedAddressesByPod = new Map<string, readonly string[]>()
  #leased: ReadonlyMap<string, Pod | undefined> = new Map()

  constructor(onAddressMoved: AddressMovedHandler) {
    this.#onAddressMoved = onAddressMoved
  }

  pod(key: string): Pod | undefined {
    return this.#pods.get(key)
  }

  podReportedAt(address: string): Pod | undefined {
    return this.#newestPodByAddress.get(address)
  }

  /** Updates a Pod in the index. Returns true if any of the Pod's old or new addresses is leased on this node. */
  updatePod(key: string, after: Pod | undefined): boolean {
    const before = this.#pods.get(key)
    const had = podAddressesOf(before)
    const has = podAddressesOf(after)
    const published = this.#publishedAddressesByPod.get(key) ?? []
    this.#changeAndNotify([...had, ...has, ...published], () => {
      if (after) this.#pods.set(key, after)
      else this.#pods.delete(key)
      for (const address of new Set([...had, ...has]))
        this.#replaceReportedPod(address, before, has.includes(address) ? after : undefined)
    })
    return [...had, ...has].some((address) => this.#leased.has(address))
  }

  setPublishedPod(address: string, reference: PodReference | undefined): void {
    const old = this.#published.get(address)
    if (isDeepEqual(old, reference)) return
    this.#changeAndNotify([address], () => {
      if (reference) this.#published.set(address, reference)
      else this.#published.delete(address)
    })
    for (const key of new Set([old?.key, reference?.key].flatMap((each) => each || []))) {
      const others =
        this.#publishedAddressesByPod.get(key)?.filter((each) => each !== address) ?? []
      const all = key === reference?.key ? [...others, address] : others
      if (all.length > 0) this.#publishedAddressesByPod.set(key, all)
      else this.#publishedAddressesByPod.delete(key)
    }
  }

  setLeasedPods(pods: ReadonlyMap<string, Pod | undefined>): void {
    this.#changeAndNotify([...this.#leased.keys(), ...pods.keys()], () => {
      this.#leased = pods
    })
  }

  forEach(visit: (address: string, pod: Pod) => void): void {
    const known = new Set([...this.#leased.keys(), ...this.#published.keys()])
    for (const [address, pod] of this.#newestPodByAddress)
      if (!known.has(address)) visit(address, pod)
    for (const address of known) {
      const pod = this.#podAt(address)
      if (pod) visit(address, pod)
    }
  }

  #podAt(address: string): Pod | undefined {
    if (this.#leased.has(address)) return this.#leased.get(address)
    const reference = this.#published.get(address)
    if (!reference) return this.#newestPodByAddress.get(address)
    const pod = this.#pods.get(reference.key)
    return pod?.node === reference.node && pod.createdSeconds === reference.createdSeconds
      ? pod
      : undefined
  }

  #replaceReportedPod(address: string, before: Pod | undefined, after: Pod | undefined): void {
    const [newest, ...rivals] = [
      after,
      this.#newestPodByAddress.get(address),
      ...(this.#olderPodsByAddress.get(address) ?? []),
    ]
      .flatMap((pod) => (pod && pod !== before ? pod : []))
      .sort((a, b) => b.createdSeconds - a.createdSeconds)
    if (newest) this.#newestPodByAddress.set(address, newest)
    else this.#newestPodByAddress.delete(address)
    if (rivals.length > 0) this.#olderPodsByAddress.set(address, rivals)
    else this.#olderPodsByAddress.delete(address)
  }

  #changeAndNotify(addresses: readonly string[], change: () => void): void {
    const before = new Map(addresses.map((address) => [address, this.#podAt(address)]))
    change()
    for (const [address, was] of before) this.#onAddressMoved(address, was, this.#podAt(address))
  }
}

export const podAddressesOf = (pod: Pod | undefined): string[] =>
  pod?.addresses ? pod.addresses.split(',') : []
