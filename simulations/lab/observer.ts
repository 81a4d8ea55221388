/** Watches for route changes in network namespaces, using the helper program observer.c. */

import { compileCProgram } from './compiler.ts'
import { LineBasedProcess } from './line-program.ts'

export interface ObservedRouteChange {
  /** The index of the route's namespace in the list passed to `RouteObserver.start`. */
  readonly namespaceIndex: number
  readonly type: 'added' | 'removed'
  readonly destination: string
  readonly metric: number
  readonly protocol: number
  /** False for `unreachable` and the like. */
  readonly isUnicast: boolean
  /** The time of the change in ms, on the clock of `monotonicNow`. */
  readonly at: number
}

/** Returns CLOCK_MONOTONIC in ms, which is the same for all processes of a machine. */
export const monotonicNow = (): number => Number(process.hrtime.bigint()) / 1e6

export class RouteObserver {
  #program: LineBasedProcess | undefined
  readonly #listeners = new Set<(change: ObservedRouteChange) => void>()

  /**
   * Starts a helper program that watches for route changes in `namespaces`. Resolves once the program is listening.
   */
  static async start(namespaces: readonly string[]): Promise<RouteObserver> {
    const observer = new RouteObserver()
    const command = [compileCProgram(new URL('./observer.c', import.meta.url)), ...namespaces]
    observer.#program = await LineBasedProcess.start(command, (words) =>
      observer.#handleLine(words),
    )
    return observer
  }

  /** Calls `listener` for every route change. Returns a function that unsubscribes it. */
  listen(listener: (change: ObservedRouteChange) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }

  #handleLine(words: readonly string[]): void {
    const [place, sign, destination = '', metric, protocol, kind, nanoseconds] = words
    const change: ObservedRouteChange = {
      namespaceIndex: Number(place),
      type: sign === '+' ? 'added' : 'removed',
      destination,
      metric: Number(metric),
      protocol: Number(protocol),
      isUnicast: kind === '1',
      at: Number(nanoseconds) / 1e6,
    }
    for (const listener of this.#listeners) listener(change)
  }
}
