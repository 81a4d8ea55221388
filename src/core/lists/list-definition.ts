/**
 * The types for defining a replicated list: information about a host's containers, such as their DNS names, that each
 * node publishes to the others.
 */

import {
  type ContainerListHeader,
  type LegacyRecordField,
  type NodeRecord,
  readLegacyContainerList,
} from '../records/record.ts'
import { firstLinesWithinByteLimit, splitPageIntoLines } from './pages.ts'

/**
 * Converts a container list to and from the format that agents before 0.3.0 read: a single string in the node's
 * record, truncated at `bytesMax`.
 */
export interface ContainerListDefinition extends LegacyRecordField {
  /**
   * Encodes the list as the single string that older agents read. `lines` must be in their original order, as set by
   * the feature that publishes the list.
   */
  toLegacyString(lines: readonly string[]): ListAsSingleString
  fromLegacyString(text: string): readonly string[]
}

export interface ListAsSingleString {
  readonly text: string
  /** How many items were left out to keep the string within its size limit. */
  readonly omittedCount: number
}

/**
 * Defines a list that is sent to older agents as one string, with its lines joined by line feeds. Lines that do not
 * fit in `bytesMax` are left out of the string.
 */
export const defineLineBasedList = (field: LegacyRecordField): ContainerListDefinition => ({
  ...field,
  toLegacyString(lines) {
    const fitting = firstLinesWithinByteLimit(lines, field.bytesMax)
    return { text: fitting.join('\n'), omittedCount: lines.length - fitting.length }
  },
  fromLegacyString: splitPageIntoLines,
})

/** Defines a list that agents before 0.3.0 do not read, so that records never carry it as a string. */
export const defineListWithoutText = (name: string): ContainerListDefinition => ({
  name,
  bytesMax: 0,
  toLegacyString: () => ({ text: '', omittedCount: 0 }),
  fromLegacyString: () => [],
})

/** True if the node publishes the given container list, in either the current or the legacy format. */
export const publishesContainerList = (
  record: NodeRecord | undefined,
  list: LegacyRecordField,
): boolean =>
  record?.lists?.some(({ name }) => name === list.name) ||
  readLegacyContainerList(record, list) !== undefined

export const withoutRecentChanges = (header: ContainerListHeader): ContainerListHeader => ({
  ...header,
  added: '',
  removed: '',
})
