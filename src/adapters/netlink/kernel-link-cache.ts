/**
 * Caches the host's links, and keeps the cache current from notifications. This avoids frequent link dumps on a host
 * with a thousand containers.
 */

import type { LinkDetails } from '../../ports/links.ts'

export class KernelLinkCache {
  #byIndex: Map<number, LinkDetails> | undefined

  get all(): LinkDetails[] | undefined {
    return this.#byIndex && [...this.#byIndex.values()]
  }

  replaceAll(links: readonly LinkDetails[]): void {
    this.#byIndex = new Map(links.map((link) => [link.ifindex, link]))
  }

  observe(link: LinkDetails): void {
    if (link.removed) this.#byIndex?.delete(link.ifindex)
    else this.#byIndex?.set(link.ifindex, link)
  }

  invalidate(): void {
    this.#byIndex = undefined
  }
}
