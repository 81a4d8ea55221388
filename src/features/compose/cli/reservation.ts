/** Tells the other hosts of the services that this command is about to create, until each has a container. */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { reservationLifetimeMs } from '../core/local-services.ts'
import { yieldsTo } from '../core/plan/placement.ts'
import type { Findings } from './findings.ts'

/** The time for two hosts to hear of each other's reservations. */
const gossipMs = 250

export class Reservation implements AsyncDisposable {
  readonly #found: Findings
  readonly #id = randomUUID()
  #services: readonly string[] = []
  #renewal: NodeJS.Timeout | undefined

  constructor(found: Findings) {
    this.#found = found
  }

  /** Returns those of `free` that another host is taking too. A first `up` on several hosts at once must not give each a database. */
  async findLost(free: readonly string[]): Promise<string[]> {
    const { status, readPlacements } = this.#found
    if (free.length === 0 || status.nodes === 1) return []
    this.#services = free
    await this.#send({ tentative: true })
    await sleep(gossipMs)
    const rivals = (await readPlacements()).filter((each) => yieldsTo(each, status.node))
    return free.filter((name) => rivals.some(({ service }) => service === name))
  }

  async hold(services: readonly string[]): Promise<void> {
    if (services.length + this.#services.length === 0) return
    this.#services = services
    await this.#send()
    // If the agent is restarting, the next renewal reaches it.
    this.#renewal = setInterval(
      () => this.#send().catch(() => undefined),
      reservationLifetimeMs / 3,
    )
  }

  /** These services now belong to this host. */
  release(services: readonly string[]): void {
    this.#services = this.#services.filter((each) => !services.includes(each))
    if (this.#services.length === 0) clearInterval(this.#renewal)
  }

  /** A reservation that cannot be withdrawn expires. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#renewal && this.#services.length === 0) return
    clearInterval(this.#renewal)
    this.#services = []
    await this.#send().catch(() => undefined)
  }

  #send({ tentative } = { tentative: false }): Promise<void> {
    const { agent, project } = this.#found
    const reservation = { id: this.#id, services: this.#services, tentative }
    return agent.assign({ project: project.name, reservation })
  }
}
