/** Continuously allocates and releases leases on one host, and checks that the agent's lease list matches. */

import { repeatInBackground } from '../lab/poll.ts'
import type { ChaosHost } from './chaos-host.ts'
import type { ChaosLogLine } from './evaluation/log-line.ts'

const leaseIntervalMs = 1_000
const callTimeoutMs = 3_000
/** Limit on simultaneous leases. */
const leasesMax = 4

export class LeaseChecker {
  readonly #host: ChaosHost
  readonly #report: (line: ChaosLogLine) => void
  /** The address of each lease that the agent should hold, by lease id. */
  readonly #expectedLeases = new Map<string, string>()
  /** The ids of the leases whose release the agent has confirmed. */
  readonly #releasedIds = new Set<string>()
  readonly stop: () => Promise<void>
  #currentCycle: Promise<void> = Promise.resolve()

  constructor(host: ChaosHost, report: (line: ChaosLogLine) => void) {
    this.#host = host
    this.#report = report
    this.stop = repeatInBackground((turn) => {
      // Ignore a failed request. The agent may or may not have carried it out, so there is nothing to check.
      this.#currentCycle = this.#runLeaseCycle(`book-${turn}`).catch(() => undefined)
      return this.#currentCycle
    }, leaseIntervalMs)
  }

  /** Forgets all expected leases. Call it when the host is replaced by a new node. */
  forget(): void {
    this.#expectedLeases.clear()
    this.#releasedIds.clear()
  }

  /**
   * Checks the agent's lease list against the leases that the agent has granted and released, and reports every
   * difference.
   */
  async check(atMs: number): Promise<void> {
    // Let any lease request in progress finish first.
    await this.#currentCycle
    const held = new Map(this.#expectedLeases)
    const ended = new Set(this.#releasedIds)
    const { leases } = await this.#host.callApi('Leases', {}, callTimeoutMs)
    const reportMismatch = (what: string) => {
      this.#report({ type: 'lease', host: this.#host.number, atMs, what })
    }
    const known = new Map(leases.map(({ id, address }) => [id, address]))
    for (const [id, address] of held) {
      if (this.#expectedLeases.get(id) !== address || known.get(id) === address) continue
      reportMismatch(`${id} was granted ${address}, and has ${known.get(id) ?? 'no lease'}`)
    }
    for (const id of ended)
      if (known.has(id)) reportMismatch(`${id} was released, and has ${known.get(id)}`)
    const addresses = leases.map(({ address }) => address)
    for (const address of addresses) {
      if (addresses.indexOf(address) !== addresses.lastIndexOf(address)) {
        reportMismatch(`${address} is granted twice`)
      }
    }
    this.#releasedIds.clear()
  }

  async #runLeaseCycle(id: string): Promise<void> {
    const granted = await this.#host.callApi('AllocateLease', { id }, callTimeoutMs)
    const address = granted.leases[0]?.address
    if (address) this.#expectedLeases.set(id, address)
    const [oldest] = this.#expectedLeases.keys()
    if (oldest === undefined || this.#expectedLeases.size <= leasesMax) return
    // Stop checking this lease until the agent confirms the release. In the meantime, the agent may or may not list
    // it.
    this.#expectedLeases.delete(oldest)
    await this.#host.callApi('ReleaseLease', { id: oldest }, callTimeoutMs)
    this.#releasedIds.add(oldest)
  }
}
