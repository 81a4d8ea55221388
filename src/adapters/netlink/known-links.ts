/** Mirrors the host's links from dumps and notifications, so that a host with a thousand containers need not dump them often. */

import type { LinkDetails } from '../../ports/links.ts'

export class KnownLinks {
  #byIndex: Map<number, LinkDetails> | undefined

  get all(): LinkDetails[] | undefined {
    return this.#byIndex && [...this.#byIndex.values()]
  }

  read(links: readonly LinkDetails[]): void {
    this.#byIndex = new Map(links.map((link) => [link.ifindex, link]))
  }

  observe(link: LinkDetails): void {
    if (link.removed) this.#byIndex?.delete(link.ifindex)
    else this.#byIndex?.set(link.ifindex, link)
  }

  forget(): void {
    this.#byIndex = undefined
  }
}
