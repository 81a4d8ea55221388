/**
 * Computes the difference between two snapshots of the agent's state, so that browsers are sent only what has changed.
 */

import { toPrintable } from '../../core/text/printable.ts'

/** A snapshot as the diff sees it: a header object, and named lists of keyed rows. */
export interface DiffableSnapshot {
  readonly head: object
  readonly lists: Readonly<Record<string, ReadonlyMap<string, object>>>
}

/**
 * A snapshot of the status page's data. Each table row is serialized as JSON, so that rows can be compared as strings.
 */
export interface SerializedSnapshot {
  readonly head: string
  readonly lists: ReadonlyMap<string, ReadonlyMap<string, string>>
}

export function serializeSnapshot({ head, lists }: DiffableSnapshot): SerializedSnapshot {
  return {
    head: JSON.stringify(head),
    lists: new Map(
      Object.entries(lists).map(([name, rows]) => [
        name,
        new Map(rows.entries().map(([key, row]) => [key, serializeRow(row)])),
      ]),
    ),
  }
}

/**
 * Serializes a row of one of the web page's tables. The JSON is cached per object, because an unchanged row stays the
 * same object from one snapshot to the next.
 */
function serializeRow(row: object): string {
  const known = jsonByRow.get(row)
  if (known !== undefined) return known
  const text = JSON.stringify(row)
  jsonByRow.set(row, text)
  return text
}

const jsonByRow = new WeakMap<object, string>()

/** Formats the whole snapshot as a diff against an empty snapshot. */
export function formatFullSnapshot({ head, lists }: SerializedSnapshot): string {
  const parts = [...lists].map(([name, rows]) => formatTableDiff(name, [...rows], []))
  return `{"head":${printableJson(head)},"lists":{${parts.join(',')}}}`
}

/**
 * Returns JSON of the form `{ head?, lists: { NAME: { set: [[key, row]...], gone: [key...] } } }`, or undefined if
 * nothing changed.
 */
export function diffSnapshots(
  before: SerializedSnapshot,
  after: SerializedSnapshot,
): string | undefined {
  const parts: string[] = []
  for (const [name, rows] of after.lists) {
    const old = before.lists.get(name) ?? new Map<string, string>()
    const set = [...rows.entries().filter(([key, row]) => old.get(key) !== row)]
    const gone = [...old.keys().filter((key) => !rows.has(key))]
    if (set.length + gone.length > 0) parts.push(formatTableDiff(name, set, gone))
  }
  const head = before.head === after.head ? '' : `"head":${printableJson(after.head)},`
  if (head === '' && parts.length === 0) return undefined
  return `{${head}"lists":{${parts.join(',')}}}`
}

export const toPrintableJson = (value: object): string => printableJson(JSON.stringify(value))

function formatTableDiff(
  name: string,
  set: readonly (readonly [string, string])[],
  gone: readonly string[],
): string {
  const rows = set.map(([key, row]) => printableJson(`[${JSON.stringify(key)},${row}]`))
  return `${JSON.stringify(name)}:{"set":[${rows.join(',')}],"gone":${printableJson(JSON.stringify(gone))}}`
}

/**
 * Sanitizes JSON that contains strings from other hosts, replacing characters that could hide text or change its
 * direction. JSON escapes control characters, so the regex looks for sequences such as `\n` and `\u001b`.
 */
function printableJson(json: string): string {
  if (safeAsciiPattern.test(json)) return json
  return toPrintable(
    json.replace(/\\(?:[bfnrt]|u00[01][0-9a-f]|(.))/g, (sequence, other: string | undefined) =>
      other === undefined ? '?' : sequence,
    ),
  )
}

const safeAsciiPattern = /^[ -[\]-~]*$/
