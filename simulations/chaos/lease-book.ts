/** Continuously allocates and releases leases on one host, and checks that the agent's lease list matches. */

import { repeatInBackground } from '../lab/poll.ts'
import type { ChaosHost } from './chaos-host.ts'
import type { ChaosLogLine } from './evaluation/record.ts'

const turnMs = 1_000
const callMs = 3_000
/** Limit on simultaneous leases. */
const heldMax = 4

export class LeaseChecker {
  readonly #host: ChaosHost
  readonly #report: (line: ChaosLogLine) => void
  /** The address of each lease that the agent should hold, by lease id. */
  readonly #held = new Map<string, string>()
  /** The ids of the leases whose release the agent has confirmed. */
  readonly #ended = new Set<string>()
  readonly stop: () => Promise<void>
  #turn: Promise<void> = Promise.resolve()

  constructor(host: ChaosHost, report: (line: ChaosLogLine) => void) {
    this.#host = host
    this.#report = report
    this.stop = repeatInBackground((turn) => {
      // Ignore a failed request. The agent may or may not have carried it out, so there is nothing to check.
      this.#turn = this.#oneTurn(`book-${turn}`).catch(() => undefined)
      return this.#turn
    }, turnMs)
  }

  /** Forgets all expected leases. Call it when the host is replaced by a new node. */
  forget(): void {
    this.#held.clear()
    this.#ended.clear()
  }

  /**
   * Checks the agent's lease list against the leases that the agent has granted and released, and reports every
   * difference.
   */
  async check(atMs: number): Promise<void> {
    // Let any lease request in progress finish first.
    await this.#turn
    const held = new Map(this.#held)
    const ended = new Set(this.#ended)
    const { leases } = await this.#host.ask('Leases', {}, callMs)
    const wrong = (what: string) => {
      this.#report({ type: 'lease', host: this.#host.number, atMs, what })
    }
    const known = new Map(leases.map(({ id, address }) => [id, address]))
    for (const [id, address] of held) {
      if (this.#held.get(id) !== address || known.get(id) === address) continue
      wrong(`${id} was granted ${address}, and has ${known.get(id) ?? 'no lease'}`)
    }
    for (const id of ended) if (known.has(id)) wrong(`${id} was released, and has ${known.get(id)}`)
    const addresses = leases.map(({ address }) => address)
    for (const address of addresses) {
      if (addresses.indexOf(address) !== addresses.lastIndexOf(address)) {
        wrong(`${address} is granted twice`)
      }
    }
    this.#ended.clear()
  }

  async #oneTurn(id: string): Promise<void> {
    const granted = await this.#host.ask('AllocateLease', { id }, callMs)
    const address = granted.leases[0]?.address
    if (address) this.#held.set(id, address)
    const [oldest] = this.#held.keys()
    if (oldest === undefined || this.#held.size <= heldMax) return
    // Stop checking this lease until the agent confirms the release. In the meantime, the agent may or may not list
    // it.
    this.#held.delete(oldest)
    await this.#host.ask('ReleaseLease', { id: oldest }, callMs)
    this.#ended.add(oldest)
  }
}
