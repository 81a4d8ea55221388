/** Runs attack.ts on a lab host, and collects what it reports. */

import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../lab/host.ts'
import { isRunning } from '../lab/programs.ts'
import {
  type AttackerConfig,
  attackFinishedMessage,
  decoyContactedMessage,
  victimReachedMessage,
} from './attacker-config.ts'

const attackProgram = new URL('attack.ts', import.meta.url).pathname
/**
 * How long to wait for an attack to finish. If it takes longer, the test assumes that the victims have stalled the
 * attacker, and carries on.
 */
const attackMsMax = 90_000

export class Attacker {
  readonly host: LabHost
  /** How long the attack took, or undefined if it exceeded the time limit. */
  readonly attackMs: Promise<number | undefined>
  readonly #process: ChildProcess
  readonly #lines = new Set<string>()

  constructor(host: LabHost, config: AttackerConfig) {
    const from = performance.now()
    const words = ['netns', 'exec', host.namespace, process.execPath, attackProgram]
    const child = spawn('ip', [...words, JSON.stringify(config)], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    const { promise, resolve } = Promise.withResolvers<number>()
    const ended = () => resolve(Math.round(performance.now() - from))
    createInterface({ input: child.stdout }).on('line', (line) => {
      this.#lines.add(line)
      if (line === attackFinishedMessage) ended()
    })
    child.once('exit', ended)
    this.host = host
    this.#process = child
    this.attackMs = Promise.race([promise, sleep(attackMsMax, undefined, { ref: false })])
  }

  get isDecoyContacted(): boolean {
    return this.#lines.has(decoyContactedMessage)
  }

  /** Returns failure messages unless the attack was really made on these hosts. */
  checkHasReached(victims: readonly LabHost[]): string[] {
    if (!isRunning(this.#process)) return ['the attacker has ended with an error']
    return victims
      .filter(({ address }) => !this.#lines.has(victimReachedMessage(address)))
      .map(({ name }) => `the attack has not reached ${name}`)
  }

  kill(): void {
    this.#process.kill('SIGKILL')
  }
}
