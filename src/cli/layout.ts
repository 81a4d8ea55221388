/** Formats text for a terminal: aligned columns and wrapped sentences that fit the screen. */

import { stripVTControlCharacters, styleText } from 'node:util'
import { toPrintable } from '../core/text/printable.ts'
import type { StatusSummary } from '../messages/status/summary.ts'

type TextStyle = Parameters<typeof styleText>[0]

export interface TableColumn<Row> {
  readonly title: string
  readonly text: (row: Row) => string
  readonly format?: (row: Row) => TextStyle | undefined
  /**
   * How to truncate cells if the table is too wide: the minimum width, and which end of the text to keep. If absent,
   * the column is never truncated.
   */
  readonly shorten?: { readonly to: number; readonly keep: 'start' | 'end' }
}

/** The output width. It is capped at 120 columns, so that lines stay readable in logs and email. */
const screenWidth = (): number =>
  Math.max(60, Math.min(120, process.stdout.isTTY ? process.stdout.columns || 120 : 120))

/** Styles text, but only if stdout is a terminal and NO_COLOR is not set. */
export const colourize = (format: TextStyle | undefined, text: string): string =>
  format === undefined ? text : styleText(format, text, { stream: process.stdout })

export function formatTable<Row>(
  rows: readonly Row[],
  columns: readonly TableColumn<Row>[],
): string[] {
  const cells = rows.map((row) => columns.map((column) => toPrintable(column.text(row))))
  const widths = fitColumnWidths(
    columns,
    columns.map(({ title }, index) =>
      Math.max(title.length, ...cells.map((line) => line[index]?.length ?? 0)),
    ),
  )
  const line = (
    texts: readonly string[],
    format: (index: number) => TextStyle | undefined,
  ): string =>
    texts
      .map((text, index) => {
        const width = widths[index] ?? 0
        const short = truncateCell(text, width, columns[index]?.shorten?.keep ?? 'start')
        const gap = index === columns.length - 1 ? '' : ' '.repeat(width - short.length + 2)
        return `${colourize(format(index), short)}${gap}`
      })
      .join('')
      .trimEnd()
  return [
    line(
      columns.map(({ title }) => title),
      () => 'dim',
    ),
    ...cells.map((texts, at) => line(texts, (index) => columns[index]?.format?.(rows[at] as Row))),
  ]
}

/** Wraps `text` with a hanging indent. The first line starts with `firstLinePrefix`, which may be coloured. */
export function wrapText(firstLinePrefix: string, text: string): string[] {
  const indent = ' '.repeat(stripVTControlCharacters(firstLinePrefix).length)
  const width = screenWidth() - indent.length
  const lines: string[] = []
  let line = ''
  for (const word of toPrintable(text).split(' ')) {
    if (line !== '' && line.length + 1 + word.length > width) {
      lines.push(line)
      line = word
    } else {
      line = line === '' ? word : `${line} ${word}`
    }
  }
  lines.push(line)
  return lines.map((each, index) => `${index === 0 ? firstLinePrefix : indent}${each}`)
}

/** Wraps the advice for a problem. Commands for a firewall get a line each, so that they can be pasted. */
export function wrapFix(firstLinePrefix: string, fix: string): string[] {
  if (!/^(ufw|firewall-cmd|ip6?tables\S*|printf|sed) /.test(fix))
    return wrapText(firstLinePrefix, fix)
  const indent = ' '.repeat(firstLinePrefix.length)
  return toPrintable(fix)
    .split('; ')
    .map((command, index) => `${index === 0 ? firstLinePrefix : indent}${command}`)
}

export const severityColours = { good: 'green', warn: 'yellow', bad: 'red' } as const

export const formatStatusSummary = ({ tone, label, text }: StatusSummary): string[] =>
  wrapText(`${colourize(['bold', severityColours[tone]], label.toUpperCase())}  `, text)

/** Formats rows as a label followed by a value. Rows with an empty value are omitted. */
export function formatLabelledRows(
  rows: readonly (readonly [label: string, text: string])[],
): string[] {
  return rows
    .filter(([, text]) => text !== '')
    .flatMap(([label, text]) => wrapText(colourize('dim', label.padEnd(labelWidth)), text))
}

const labelWidth = 11

/**
 * Computes the column widths. Narrows the widest shrinkable column, one character at a time, until the table fits the
 * screen.
 */
function fitColumnWidths<Row>(
  columns: readonly TableColumn<Row>[],
  naturalWidths: readonly number[],
): number[] {
  const widths = [...naturalWidths]
  const availableWidth = screenWidth() - 2 * (columns.length - 1)
  for (
    let over = widths.reduce((sum, width) => sum + width, 0) - availableWidth;
    over > 0;
    over -= 1
  ) {
    let widest = -1
    for (const [index, { shorten: truncation }] of columns.entries()) {
      const width = widths[index] ?? 0
      if (truncation && width > truncation.to && width > (widths[widest] ?? 0)) widest = index
    }
    if (widest < 0) break
    widths[widest] = (widths[widest] ?? 0) - 1
  }
  return widths
}

function truncateCell(text: string, width: number, keep: 'start' | 'end'): string {
  if (text.length <= width) return text
  return keep === 'start' ? `${text.slice(0, width - 1)}…` : `…${text.slice(1 - width)}`
}
