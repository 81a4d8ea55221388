/** Limits concurrent work per client and in total, so that one client cannot use up all capacity. */

export class PerClientConcurrencyLimiter {
  readonly #limits: Record<'each' | 'all', number>
  readonly #activeByClient = new Map<string, number>()
  #activeTotal = 0

  constructor(limits: Record<'each' | 'all', number>) {
    this.#limits = limits
  }

  /**
   * Runs `work` and counts it against the client's limit. Returns undefined without running it if a limit is reached.
   */
  tryRun<T>(client: string, work: () => Promise<T>): Promise<T> | undefined {
    const open = this.#activeByClient.get(client) ?? 0
    if (open >= this.#limits.each || this.#activeTotal >= this.#limits.all) return undefined
    this.#adjustCount(client, 1)
    return work().finally(() => this.#adjustCount(client, -1))
  }

  #adjustCount(client: string, delta: number): void {
    const open = (this.#activeByClient.get(client) ?? 0) + delta
    this.#activeTotal += delta
    if (open === 0) this.#activeByClient.delete(client)
    else this.#activeByClient.set(client, open)
  }
}
