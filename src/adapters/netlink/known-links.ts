/** Mirrors the host's links from dumps and notifications, so that a host with a thousand containers need not dump them often. */

import type { LinkFacts } from '../../ports/links.ts'

export class KnownLinks {
  #byIndex: Map<number, LinkFacts> | undefined

  get all(): LinkFacts[] | undefined {
    return this.#byIndex && [...this.#byIndex.values()]
  }

  read(links: readonly LinkFacts[]): void {
    this.#byIndex = new Map(links.map((link) => [link.ifindex, link]))
  }

  observe(link: LinkFacts): void {
    if (link.removed) this.#byIndex?.delete(link.ifindex)
    else this.#byIndex?.set(link.ifindex, link)
  }

  forget(): void {
    this.#byIndex = undefined
  }
}
