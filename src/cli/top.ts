/** Implements `starling top`, which keeps showing the status and the latest events. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiClient } from '../api/client.ts'
import { loadFeatureCommands } from './feature.ts'
import { colourize } from './layout.ts'
import { type CommonOptions, exitCode, fetchStatus, withAgentClient } from './session.ts'
import { formatStatus } from './status-text.ts'
import { formatEventAsLines } from './watch.ts'

export interface TopCommandOptions extends Omit<CommonOptions, 'json'> {
  readonly once?: true
}

/** The minimum and maximum time between redraws. The maximum applies when no events arrive from the agent. */
const minRedrawIntervalMs = 500
const maxRedrawIntervalMs = 2_000
/** How many event lines are kept, which is more than any terminal can show. */
const maxEventLines = 200

export const topCommand = (options: TopCommandOptions): Promise<number> =>
  withAgentClient(options, async (agent) => {
    const commands = await loadFeatureCommands(options.features)
    const read = async () => formatStatus(await fetchStatus(agent), commands)
    if (options.once || !process.stdout.isTTY) {
      console.log((await read()).join('\n'))
    } else await runLiveDisplay(agent, read)
    return exitCode.success
  })

async function runLiveDisplay(agent: ApiClient, read: () => Promise<string[]>): Promise<void> {
  const stopped = new AbortController()
  const { signal } = stopped
  const events: string[] = []
  let wake: () => void = () => undefined
  const terminal = openTerminal({ changed: () => wake(), quit: () => stopped.abort() })
  const watching = agent.watch(
    signal,
    () => undefined,
    (event) => {
      events.push(...formatEventAsLines(event))
      events.splice(0, events.length - maxEventLines)
      wake()
    },
  )
  const redrawLoop = async () => {
    while (!signal.aborted) {
      const nextChange = new Promise<void>((resolve) => {
        wake = resolve
      })
      const status = await read()
      if (signal.aborted) return
      terminal.draw(renderFrame(status, events))
      await sleepUnlessAborted(minRedrawIntervalMs, signal)
      await Promise.race([
        nextChange,
        sleepUnlessAborted(maxRedrawIntervalMs - minRedrawIntervalMs, signal),
      ])
    }
  }
  try {
    await Promise.all([watching, redrawLoop()])
  } finally {
    stopped.abort()
    terminal.close()
  }
}

/** Shows as many events as fit, with the latest at the bottom. */
function renderFrame(status: readonly string[], events: readonly string[]): string[] {
  const rows = process.stdout.rows || 24
  const lines = [...status, '', colourize('dim', 'events since top started; q quits')]
  const room = rows - lines.length
  return room > 0 ? [...lines, ...events.slice(-room)] : lines.slice(0, rows)
}

/** Sleeps for `ms`, or until `signal` aborts. Never rejects. */
const sleepUnlessAborted = (ms: number, signal: AbortSignal): Promise<void> =>
  sleep(ms, undefined, { signal }).catch(() => undefined)

// Switches to the alternate screen, hides the cursor and disables line wrapping. Wrapped lines would scroll the first
// rows off the screen.
const enterAlternateScreen = '\x1b[?1049h\x1b[?25l\x1b[?7l'
const leaveAlternateScreen = '\x1b[?7h\x1b[?25h\x1b[?1049l'
const ctrlC = '\x03'

/** Takes over the terminal. Calls `changed` on a resize, and `quit` on q, Ctrl-C or a termination signal. */
function openTerminal({ changed, quit }: { changed: () => void; quit: () => void }) {
  const { stdin, stdout } = process
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  const restore = () => stdout.write(leaveAlternateScreen)
  const handleKeypress = (keys: Buffer) => {
    const text = keys.toString()
    if (text.includes('q') || text.includes(ctrlC)) quit()
  }
  stdout.write(enterAlternateScreen)
  process.once('exit', restore)
  stdout.on('resize', changed)
  for (const signal of signals) process.on(signal, quit)
  if (stdin.isTTY) stdin.setRawMode(true).on('data', handleKeypress)
  return {
    draw: (lines: readonly string[]) => {
      const body = lines.map((line) => `${line}\x1b[K`).join('\r\n')
      stdout.write(`\x1b[H${body}\x1b[J`)
    },
    close: () => {
      if (stdin.isTTY) stdin.off('data', handleKeypress).setRawMode(false).pause()
      for (const signal of signals) process.off(signal, quit)
      stdout.off('resize', changed)
      process.off('exit', restore)
      restore()
    },
  }
}
