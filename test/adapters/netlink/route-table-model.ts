/**
 * Reconstructs the routing table from only what the netlink adapter reports, so that tests can compare it with the
 * kernel's real table.
 */

import assert from 'node:assert/strict'
import type { KernelRoute, RouteChangeResult } from '../../../src/core/kernel/route.ts'
import type { Kernel, KernelEvent } from '../../../src/ports/kernel.ts'
import { EventLog } from '../../conformance/event-log.ts'

const keyOf = ({ prefix, metric }: Pick<KernelRoute, 'prefix' | 'metric'>): string =>
  `${prefix.text} ${metric}`

export class RouteModel {
  readonly log = new EventLog()
  readonly #kernel: Kernel
  #routes = new Map<string, KernelRoute>()
  #pendingDump: Promise<void> = Promise.resolve()
  overruns = 0

  constructor(kernel: Kernel) {
    this.#kernel = kernel
  }

  readonly deliver = (event: KernelEvent): void => {
    if (event.type === 'kernel-overrun') {
      this.overruns += 1
      this.#pendingDump = this.reloadFromKernel()
    }
    if (event.type === 'kernel-changed') {
      for (const change of event.changes) {
        if (change.type === 'route-added') this.#routes.set(keyOf(change.route), change.route)
        if (change.type === 'route-removed') this.#routes.delete(keyOf(change.route))
      }
    }
    this.log.deliver(event)
  }

  async reloadFromKernel(): Promise<void> {
    const { routes } = await this.#kernel.dump()
    this.#routes = new Map(routes.map((route) => [keyOf(route), route]))
  }

  applyResults(results: readonly RouteChangeResult[]): void {
    for (const { change, outcome } of results) {
      if (outcome !== 'done') continue
      if (change.type === 'remove') this.#routes.delete(keyOf(change.key))
      else
        this.#routes.set(keyOf(change.key), { ...change.key, target: change.target, owned: true })
    }
  }

  /**
   * Asserts that the routes reconstructed from the netlink adapter's reports match the kernel's real routes. Waits for
   * any pending route dump first.
   */
  async assertMatchesKernel(): Promise<void> {
    await this.#pendingDump
    const modelledRoutes = formatRoutes(this.#routes.values())
    assert.deepEqual(modelledRoutes, formatRoutes((await this.#kernel.dump()).routes))
  }
}

const formatRoutes = (routes: Iterable<KernelRoute>): string[] =>
  [...routes]
    .map((route) => {
      const { target } = route
      const how = target.type === 'via' ? `via ${target.nextHop.text}` : target.type
      return `${keyOf(route)} ${how} ${route.owned ? 'owned' : 'alien'}`
    })
    .sort()
