/** Watches starling's routes in a namespace with `ip monitor route`. */

import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { ip } from './iproute.ts'
import { until } from './poll.ts'
import { stopProcess } from './programs.ts'

/**
 * The monitor adds and removes a route to this prefix to test that changes are being reported. The prefix is outside
 * every container address pool.
 */
const probePrefix = '192.0.2.1/32'

export class RouteMonitor {
  readonly namespace: string
  readonly #process: ChildProcess
  readonly #changes: string[] = []
  #probesSeen = 0

  private constructor(namespace: string) {
    const words = ['netns', 'exec', namespace, 'ip', '-o', 'monitor', 'route']
    const child = spawn('ip', words, { stdio: ['ignore', 'pipe', 'inherit'] })
    createInterface({ input: child.stdout }).on('line', (line) => this.#handleLine(line))
    this.namespace = namespace
    this.#process = child
  }

  /** Starts `ip monitor` and resolves once it is reporting changes. */
  static async start(namespace: string): Promise<RouteMonitor> {
    const monitor = new RouteMonitor(namespace)
    await monitor.#catchUp()
    return monitor
  }

  get changes(): readonly string[] {
    return this.#changes
  }

  /** Stops the monitor and resolves with one line for each change to starling's routes. */
  async stop(): Promise<readonly string[]> {
    await this.#catchUp()
    await stopProcess(this.#process)
    return this.#changes
  }

  /**
   * Adds and removes the probe route until the monitor reports it. The first attempts may happen before `ip monitor`
   * has subscribed.
   */
  async #catchUp(): Promise<void> {
    const before = this.#probesSeen
    await until(`ip monitor follows ${this.namespace}`, async () => {
      await ip(`-n ${this.namespace} route add blackhole ${probePrefix}`)
      await ip(`-n ${this.namespace} route del blackhole ${probePrefix}`)
      return this.#probesSeen > before
    })
  }

  #handleLine(line: string): void {
    if (line.includes(probePrefix.slice(0, -3))) {
      if (line.startsWith('Deleted')) this.#probesSeen += 1
    } else if (/ proto 83 /.test(`${line} `)) this.#changes.push(line.trim())
  }
}
