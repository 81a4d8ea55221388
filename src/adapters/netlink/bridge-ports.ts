/**
 * Tracks the ports that were detached from the container bridge and have no other master, so that they can be
 * reattached.
 */

import type { LinkDetails } from '../../ports/links.ts'

type Port = Pick<LinkDetails, 'ifindex' | 'name'>

export class BridgePortTracker {
  readonly #name: string
  /** Index of the bridge. 0 if there is none. */
  #bridge = 0
  readonly #ports = new Map<number, Port>()
  readonly #loose = new Map<number, Port>()
  /** The interfaces that were detached from the bridge since the last call to `takeStrays`. */
  #released: Port[] = []

  constructor(name: string) {
    this.#name = name
  }

  read(links: readonly LinkDetails[]): void {
    // Process the bridge first, because its index is needed to recognize its ports.
    for (const link of links) if (link.name === this.#name) this.observe(link)
    for (const link of links) this.observe(link)
  }

  observe({ ifindex, name, master, removed }: LinkDetails): void {
    if (removed) return this.#remove(ifindex)
    if (name === this.#name) this.#bridge = ifindex
    // A link with a master is attached to some bridge, so remove it from the detached ports (`#loose`).
    if (master !== 0) this.#loose.delete(ifindex)
    if (this.#bridge !== 0 && master === this.#bridge) this.#ports.set(ifindex, { ifindex, name })
    else if (this.#ports.delete(ifindex) && master === 0) {
      this.#loose.set(ifindex, { ifindex, name })
      this.#released.push({ ifindex, name })
    }
  }

  /** The bridge's interface index, or 0 if it does not exist. */
  get bridge(): number {
    return this.#bridge
  }

  get loose(): readonly number[] {
    return [...this.#loose.keys()]
  }

  /**
   * Returns the ports that another program has detached from the bridge since the last call. A port does not count if
   * it was detached because it or the bridge was deleted.
   */
  takeStrays(): Port[] {
    const released = this.#released
    this.#released = []
    return this.#bridge === 0 ? [] : released.filter(({ ifindex }) => this.#loose.has(ifindex))
  }

  #remove(ifindex: number): void {
    this.#ports.delete(ifindex)
    this.#loose.delete(ifindex)
    if (ifindex !== this.#bridge) return
    for (const [index, port] of this.#ports) this.#loose.set(index, port)
    this.#bridge = 0
    this.#ports.clear()
  }
}
