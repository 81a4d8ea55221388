/** Describes a list that a feature publishes about its host's containers. */

import { type Extension, extensionOf, type ListHead, type NodeRecord } from '../records/record.ts'
import { fittingLines, linesOf } from './pages.ts'

/**
 * Agents before 0.3.0 know no pages. They carry a list as one text in the record, under the same name, and cut it at
 * `bytesMax`.
 */
export interface ListKind extends Extension {
  /** Expects the lines in the order in which the feature has set them. */
  toText(lines: readonly string[]): ListText
  fromText(text: string): readonly string[]
}

export interface ListText {
  readonly text: string
  /** The number of items that did not fit. The feature decides what an item is. */
  readonly leftOut: number
}

/** A list whose text is its first lines. */
export const plainKind = (field: Extension): ListKind => ({
  ...field,
  toText(lines) {
    const fitting = fittingLines(lines, field.bytesMax)
    return { text: fitting.join('\n'), leftOut: lines.length - fitting.length }
  },
  fromText: linesOf,
})

/** True if the node publishes the list, in either form. */
export const hasList = (record: NodeRecord | undefined, list: Extension): boolean =>
  record?.lists?.some(({ name }) => name === list.name) || extensionOf(record, list) !== undefined

export const withoutChange = (head: ListHead): ListHead => ({ ...head, added: '', removed: '' })
