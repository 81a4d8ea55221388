/** Limits concurrent work. At the limit, the client with the most work gives up its oldest, so no other is affected. */

export class FairLimit {
  readonly #limit: number
  readonly #cancelsByClient = new Map<string, Set<() => void>>()
  #count = 0

  constructor(limit: number) {
    this.#limit = limit
  }

  get isIdle(): boolean {
    return this.#count === 0
  }

  /** `cancel` must make `work` end soon. */
  run<T>(client: string, cancel: () => void, work: Promise<T>): Promise<T> {
    if (this.#count >= this.#limit) this.#evict()
    this.#cancelsByClient.set(client, (this.#cancelsByClient.get(client) ?? new Set()).add(cancel))
    this.#count += 1
    return work.finally(() => this.#release(client, cancel))
  }

  #evict(): void {
    const [client, [oldest]] = this.#cancelsByClient
      .entries()
      .reduce((a, b) => (b[1].size > a[1].size ? b : a))
    if (oldest) this.#release(client, oldest)
    oldest?.()
  }

  #release(client: string, cancel: () => void): void {
    const cancels = this.#cancelsByClient.get(client)
    if (cancels?.delete(cancel)) this.#count -= 1
    if (cancels?.size === 0) this.#cancelsByClient.delete(client)
  }
}
