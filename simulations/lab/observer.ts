/** Observes the route tables of namespaces with a separate program. */

import { compileProgram } from './compiler.ts'
import { LineBasedProcess } from './line-program.ts'

export interface ObservedRouteChange {
  /** Index of the namespace in the observed list. */
  readonly place: number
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

  /** Starts the observer, and resolves once it is listening. */
  static async start(namespaces: readonly string[]): Promise<RouteObserver> {
    const observer = new RouteObserver()
    const command = [compileProgram(new URL('./observer.c', import.meta.url)), ...namespaces]
    observer.#program = await LineBasedProcess.start(command, (words) => observer.#read(words))
    return observer
  }

  /** Returns a function that stops the listener. */
  listen(listener: (change: ObservedRouteChange) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  async stop(): Promise<void> {
    await this.#program?.stop()
  }

  #read(words: readonly string[]): void {
    const [place, sign, destination = '', metric, protocol, kind, nanoseconds] = words
    const change: ObservedRouteChange = {
      place: Number(place),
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
