/** Limits concurrent work per client and in total, so that one client cannot use up all capacity. */

export class PerClientConcurrencyLimiter {
  readonly #limits: Record<'each' | 'all', number>
  readonly #open = new Map<string, number>()
  #all = 0

  constructor(limits: Record<'each' | 'all', number>) {
    this.#limits = limits
  }

  /**
   * Runs `work` and counts it against the client's limit. Returns undefined without running it if a limit is reached.
   */
  during<T>(client: string, work: () => Promise<T>): Promise<T> | undefined {
    const open = this.#open.get(client) ?? 0
    if (open >= this.#limits.each || this.#all >= this.#limits.all) return undefined
    this.#count(client, 1)
    return work().finally(() => this.#count(client, -1))
  }

  #count(client: string, more: number): void {
    const open = (this.#open.get(client) ?? 0) + more
    this.#all += more
    if (open === 0) this.#open.delete(client)
    else this.#open.set(client, open)
  }
}
