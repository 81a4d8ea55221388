/** Watches nftables with `nft monitor` and reports changes that may affect our rules. */

import { type ChildProcess, spawn } from 'node:child_process'
import type { Clock } from '../../ports/clock.ts'
import { env } from './program.ts'

/** Delay before nft is started again after an end or a failure. Meanwhile the core checks from time to time. */
const restartMs = 5_000
const absentMs = 60_000
/** nft reads the rule set before it listens, and does not say when it is ready. */
const startMs = 2_000
/** nft keeps every element that it has seen added, at 400 bytes each. After this many, a new process takes over. */
const elementsMax = 50_000
/** How long silence counts as proof that nothing has changed. */
export const trustMs = 600_000

export interface NftWatch {
  /** From when every change has been seen. Infinite while nft does not run. */
  since(): number
  stop(): Promise<void>
}

export function watchNftables({
  concerns,
  changed,
  clock,
}: {
  /** Called for every line. */
  readonly concerns: (line: string) => boolean
  readonly changed: () => void
  readonly clock: Clock
}): NftWatch {
  let startedAt = 0
  let current: ChildProcess | undefined
  let cancel = (): void => {}
  let isStopped = false
  const start = (): void => {
    const child = spawn('nft', ['monitor'], { env, stdio: ['ignore', 'pipe', 'ignore'] })
    current = child
    startedAt = clock.now()
    let rest = ''
    let elements = 0
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      const lines = (rest + text).split('\n')
      rest = (lines.pop() ?? '').slice(-lineLengthMax)
      const hasLost = lines.some((line) => line.startsWith('# ERROR'))
      if (hasLost) startedAt = clock.now()
      // One call for all lines that arrive together.
      if (lines.filter(concerns).length > 0 || hasLost) changed()
      elements += lines.filter((line) => line.startsWith('add element')).length
      // Between two transactions, so that no reader is left with half of one.
      if (elements > elementsMax && lines.at(-1)?.startsWith('# new generation'))
        child.kill('SIGKILL')
    })
    const ended = (): void => {
      if (isStopped || current !== child) return
      current = undefined
      cancel = clock.schedule(
        clock.now() + (child.killed ? 0 : child.pid === undefined ? absentMs : restartMs),
        () => {
          start()
          // Changes may have been missed meanwhile.
          changed()
        },
      )
    }
    child.on('error', ended)
    child.on('exit', ended)
  }
  start()
  const stop = async () => {
    isStopped = true
    cancel()
    const child = current
    if (!child || child.exitCode !== null || child.signalCode !== null) return
    await new Promise((resolve) => {
      child.once('exit', resolve)
      child.kill('SIGKILL')
    })
  }
  return { stop, since: () => (current ? startedAt + startMs : Number.POSITIVE_INFINITY) }
}

const lineLengthMax = 65_536
