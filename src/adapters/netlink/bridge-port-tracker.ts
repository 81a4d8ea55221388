/**
 * Tracks the ports that were detached from the container bridge and have no other master, so that they can be
 * reattached.
 */

import type { LinkDetails } from '../../ports/links.ts'

type Port = Pick<LinkDetails, 'ifindex' | 'name'>

export class BridgePortTracker {
  readonly #name: string
  /** Index of the bridge. 0 if there is none. */
  #bridgeIndex = 0
  readonly #ports = new Map<number, Port>()
  readonly #detachedPorts = new Map<number, Port>()
  /** The interfaces that were detached from the bridge since the last call to `takeRecentlyDetached`. */
  #recentlyDetached: Port[] = []

  constructor(name: string) {
    this.#name = name
  }

  observeAll(links: readonly LinkDetails[]): void {
    // Process the bridge first, because its index is needed to recognize its ports.
    for (const link of links) if (link.name === this.#name) this.observe(link)
    for (const link of links) this.observe(link)
  }

  observe({ ifindex, name, master, removed }: LinkDetails): void {
    if (removed) return this.#remove(ifindex)
    if (name === this.#name) this.#bridgeIndex = ifindex
    // A link with a master is attached to some bridge, so remove it from the detached ports (`#detachedPorts`).
    if (master !== 0) this.#detachedPorts.delete(ifindex)
    if (this.#bridgeIndex !== 0 && master === this.#bridgeIndex)
      this.#ports.set(ifindex, { ifindex, name })
    else if (this.#ports.delete(ifindex) && master === 0) {
      this.#detachedPorts.set(ifindex, { ifindex, name })
      this.#recentlyDetached.push({ ifindex, name })
    }
  }

  /** The bridge's interface index, or 0 if it does not exist. */
  get bridgeIndex(): number {
    return this.#bridgeIndex
  }

  get detachedIndexes(): readonly number[] {
    return [...this.#detachedPorts.keys()]
  }

  /**
   * Returns the ports that another program has detached from the bridge since the last call. A port does not count if
   * it was detached because it or the bridge was deleted.
   */
  takeRecentlyDetached(): Port[] {
    const released = this.#recentlyDetached
    this.#recentlyDetached = []
    return this.#bridgeIndex === 0
      ? []
      : released.filter(({ ifindex }) => this.#detachedPorts.has(ifindex))
  }

  #remove(ifindex: number): void {
    this.#ports.delete(ifindex)
    this.#detachedPorts.delete(ifindex)
    if (ifindex !== this.#bridgeIndex) return
    for (const [index, port] of this.#ports) this.#detachedPorts.set(index, port)
    this.#bridgeIndex = 0
    this.#ports.clear()
  }
}
