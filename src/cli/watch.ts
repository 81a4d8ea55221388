/** Implements `starling watch`, which prints events as they happen. */

import { toPrintable } from '../core/text/printable.ts'
import type { EventInfo } from '../wire/proto/starling.ts'
import { colourize, wrapText } from './layout.ts'
import { type CommonOptions, exitCode, withAgentClient } from './session.ts'

export interface WatchCommandOptions extends CommonOptions {
  readonly last: number
}

export const watchCommand = (options: WatchCommandOptions): Promise<number> =>
  withAgentClient(options, async (agent) => {
    const stopped = new AbortController()
    for (const signal of ['SIGINT', 'SIGTERM'] as const) {
      process.once(signal, () => stopped.abort())
    }
    await agent.watch(
      stopped.signal,
      () => console.error(`watching ${options.socket}; Ctrl-C stops`),
      (event) => console.log(options.json ? formatEventAsJson(event) : formatEventAsText(event)),
      { last: options.last },
    )
    return exitCode.success
  })

export function formatEventAsJson({ fields, ...event }: EventInfo): string {
  return JSON.stringify({ ...event, fields: JSON.parse(fields) as unknown })
}

export function formatEventAsText({ time, level, message, mend: fix, dropped }: EventInfo): string {
  const clock = formatLocalTime(time)
  const levelLabel = level.toUpperCase().padEnd(5)
  const margin = ' '.repeat(clock.length + levelLabel.length + 2)
  const lines = wrapText(
    `${colourize('dim', clock)} ${colourize(colours.get(level), levelLabel)} `,
    message,
  )
  if (fix !== '') lines.push(...wrapText(`${margin}-> `, fix))
  return [...droppedEventsNotice(time, dropped), ...lines].join('\n')
}

export function formatEventAsLines({ time, level, message, dropped }: EventInfo): string[] {
  const levelLabel = colourize(colours.get(level), level.toUpperCase().padEnd(5))
  const line = `${colourize('dim', formatLocalTime(time))} ${levelLabel} ${toPrintable(message)}`
  return [...droppedEventsNotice(time, dropped), ...(level === 'debug' ? [] : [line])]
}

const droppedEventsNotice = (time: string, dropped: number): string[] =>
  dropped === 0
    ? []
    : [`${formatLocalTime(time)} ${colourize('red', `${dropped} events were dropped here`)}`]

const colours: ReadonlyMap<string, 'red' | 'yellow' | 'green'> = new Map([
  ['error', 'red'],
  ['warn', 'yellow'],
  ['info', 'green'],
])

function formatLocalTime(time: string): string {
  const at = new Date(time)
  if (Number.isNaN(at.getTime())) return toPrintable(time)
  const parts = [at.getHours(), at.getMinutes(), at.getSeconds()]
  const hoursToSeconds = parts.map((part) => `${part}`.padStart(2, '0')).join(':')
  return `${hoursToSeconds}.${`${at.getMilliseconds()}`.padStart(3, '0')}`
}
