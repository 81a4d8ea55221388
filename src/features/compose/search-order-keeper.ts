/**
 * Decides whom the members of each project ask first. Docker's answer needs no agent, but has only the containers of
 * this host, so it goes first only while it is complete.
 */

import type { Lease } from '../../core/addresses/lease.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ComposeView } from './core/compose.ts'
import type { SearchOrder } from './core/search-domains.ts'

export interface SearchOrderKeeperDeps {
  readonly clock: Clock
  readonly compose: Pick<ComposeView, 'startableMembers' | 'hasOnlyLocalNames'>
  /** Sets the order of every project. */
  apply(orderOf: (project: string) => SearchOrder): Promise<void>
}

/** The time for Docker to start and describe an undeclared container, whose names may also be in use elsewhere. */
const startMs = 3_000
const collectChangesMs = 100

export class SearchOrderKeeper {
  readonly #deps: SearchOrderKeeperDeps
  readonly #startingUntil = new Map<string, Millis>()
  #cancelTimer: (() => void) | undefined
  #isClosed = false

  constructor(deps: SearchOrderKeeperDeps) {
    this.#deps = deps
  }

  async handleContainerStart(lease: Lease): Promise<void> {
    const { clock, compose } = this.#deps
    for (const { project } of lease.workload ? [] : compose.startableMembers(lease))
      this.#startingUntil.set(project, clock.now() + startMs)
    if (lease.workload || this.#startingUntil.size > 0) await this.update()
  }

  updateSoon(): void {
    const { clock } = this.#deps
    this.#cancelTimer ??= clock.schedule(clock.now() + collectChangesMs, () => {
      this.#cancelTimer = undefined
      void this.update()
    })
  }

  async update(): Promise<void> {
    const { clock, compose, apply } = this.#deps
    if (this.#isClosed) return
    for (const [project, until] of this.#startingUntil)
      if (until <= clock.now()) this.#startingUntil.delete(project)
    if (this.#startingUntil.size > 0) this.updateSoon()
    await apply((project) =>
      !this.#startingUntil.has(project) && compose.hasOnlyLocalNames(project)
        ? 'local-first'
        : 'agent-first',
    )
  }

  /** Without the agent, the containers of this host are the best answer there is. */
  close(): Promise<void> {
    this.#isClosed = true
    this.#cancelTimer?.()
    return this.#deps.apply(() => 'local-first')
  }
}
