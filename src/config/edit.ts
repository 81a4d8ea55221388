/** Changes values in the text of a settings file, and keeps its comments. */

import { type Document, isMap, isScalar, isSeq, parseDocument, type YAMLMap } from 'yaml'
import type { SettingsSchema } from './schema.ts'

/** The new values by setting. Undefined removes the setting. */
export type SettingEdits = ReadonlyMap<string, readonly string[] | undefined>

/** Applies the edits. Text that is not a YAML map is returned unchanged, so that loading it reports the error. */
export function editSettings(
  { keys, fieldOf }: SettingsSchema,
  text: string,
  edits: SettingEdits,
): string {
  const document: Document = parseDocument(text, { schema: 'failsafe' })
  document.contents ??= document.createNode({})
  const root = document.contents
  if (document.errors.length > 0 || !isMap(root)) return text
  for (const [key, values] of edits) {
    if (values === undefined) removeSetting(document, root, key)
    else if (keys.includes(key) && fieldOf(key).list) setList(document, key, values)
    else document.set(key, values[0] ?? '')
  }
  return document.toString({ lineWidth: 0, flowCollectionPadding: false })
}

/** Replaces a list, preserving the comments on the list and on the items that remain. */
function setList(document: Document, key: string, values: readonly string[]): void {
  const before = document.get(key, true)
  const [only] = values
  if (isScalar(before) && only !== undefined && values.length === 1) return document.set(key, only)
  const items = isSeq(before) ? before.items.filter((item) => isScalar(item)) : []
  const list = isSeq(before) ? before : document.createNode([])
  const replaced = items.filter(({ value }) => !values.includes(String(value)))
  list.items = values.map((value) => {
    const item = items.find((each) => each.value === value) ?? replaced.shift()
    if (item) item.value = value
    return item ?? document.createNode(value)
  })
  if (isScalar(before) && before.comment) list.commentBefore = before.comment
  document.set(key, list)
}

/**
 * Removes a setting from the YAML document. Any comment above the setting moves to the next one, because the comment
 * may be a file or section heading.
 */
function removeSetting(document: Document, root: YAMLMap, key: string): void {
  const at = root.items.findIndex((pair) => isScalar(pair.key) && pair.key.value === key)
  const removed = root.items[at]?.key
  if (!isScalar(removed)) return
  root.items.splice(at, 1)
  const { commentBefore, spaceBefore } = removed
  const next = root.items[at]?.key
  const mergeComments = (later: string | null | undefined) =>
    [commentBefore, later].filter(Boolean).join('\n') || null
  if (isScalar(next)) {
    next.commentBefore = mergeComments(next.commentBefore)
    next.spaceBefore ||= spaceBefore ?? false
  } else document.comment = mergeComments(document.comment)
}
