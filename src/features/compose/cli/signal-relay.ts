/** Passes a signal on to Compose, unless Compose has got it too. A second Ctrl-C would kill the containers. */

import { type ChildProcessByStdio, spawn } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { basename } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'

const signals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'] as const

/** systemd signals the processes of a unit one after the other. */
const groupDeliveryMs = 20

/** Node undoes what nohup has done. Only the shell's `_` still tells of it, or a script that ignores the signal too. */
export const isUnderNohup = basename(process.env._ ?? '') === 'nohup' || doesParentIgnoreHangup()

function doesParentIgnoreHangup(): boolean {
  const path = `/proc/${process.ppid}/status`
  // The lowest bit is that of SIGHUP.
  return existsSync(path) && /^SigIgn:.*[13579bdf]$/m.test(readFileSync(path, 'utf8'))
}

export class SignalRelay {
  #witness = startWitness()

  /** `onSignal` gets each signal at once, and `relay` those that were sent to this process alone. */
  constructor(handlers: Record<'onSignal' | 'relay', (signal: NodeJS.Signals) => void>) {
    for (const signal of signals)
      process.on(signal, async () => {
        if (signal === 'SIGHUP' && isUnderNohup) return
        handlers.onSignal(signal)
        if (await this.#hasWitnessSurvived()) handlers.relay(signal)
      })
  }

  async #hasWitnessSurvived(): Promise<boolean> {
    const witness = this.#witness
    await sleep(groupDeliveryMs)
    const answer = new Promise<boolean>((resolve) =>
      witness.process.stdout.once('data', () => resolve(true)),
    )
    witness.process.stdin.write('\n')
    if (await Promise.race([witness.end.then(() => false), answer])) return true
    if (this.#witness === witness) this.#witness = startWitness()
    return false
  }
}

/** Node does not tell who has sent a signal. A process in the same group ends if a terminal or `kill -- -PGID` has. */
function startWitness(): {
  process: ChildProcessByStdio<Writable, Readable, null>
  end: Promise<unknown>
} {
  const script = `trap exit QUIT; ${isUnderNohup ? "trap '' HUP;" : ''} while read _; do echo; done`
  const witness = spawn('/bin/sh', ['-c', script], { stdio: ['pipe', 'pipe', 'ignore'] })
  witness.unref()
  // The witness may have ended before it is asked.
  for (const pipe of [witness.stdin, witness.stdout])
    (pipe as Socket).on('error', () => undefined).unref()
  const end = new Promise((resolve) => witness.on('exit', resolve).on('error', resolve))
  return { process: witness, end }
}
