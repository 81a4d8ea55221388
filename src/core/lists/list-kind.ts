/** Describes a list that a feature publishes about its host's containers. */

import { type Extension, extensionOf, type ListHead, type NodeRecord } from '../records/record.ts'
import { fittingLines, linesOf } from './pages.ts'

/**
 * Converts a list to and from its legacy form. Agents before 0.3.0 do not support pages. They carry each list as a
 * single string in the record, truncated at `bytesMax`.
 */
export interface ListKind extends Extension {
  /** Builds the legacy string. `lines` must be in the order in which the feature set them. */
  toText(lines: readonly string[]): ListText
  fromText(text: string): readonly string[]
}

export interface ListText {
  readonly text: string
  /** The number of items that did not fit. The feature decides what an item is. */
  readonly leftOut: number
}

/** A list whose legacy string is simply as many leading lines as fit. */
export const plainKind = (field: Extension): ListKind => ({
  ...field,
  toText(lines) {
    const fitting = fittingLines(lines, field.bytesMax)
    return { text: fitting.join('\n'), leftOut: lines.length - fitting.length }
  },
  fromText: linesOf,
})

/** True if the node publishes the list, either as pages or as a legacy string. */
export const hasList = (record: NodeRecord | undefined, list: Extension): boolean =>
  record?.lists?.some(({ name }) => name === list.name) || extensionOf(record, list) !== undefined

export const withoutChange = (head: ListHead): ListHead => ({ ...head, added: '', removed: '' })
