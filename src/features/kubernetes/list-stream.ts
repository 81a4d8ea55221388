/**
 * A streaming parser for Kubernetes lists. The server's cache does not paginate, and a whole list can take hundreds of
 * megabytes.
 */

import type { ListMeta } from 'kubernetes-types/meta/v1.d.ts'

/** The JSON nesting depth of a list item. In `{"items": [ITEM]}`, it is inside one object and one array. */
const itemDepth = 2

/** Calls `onItem` for each item, and returns the list's metadata. Rejects if the JSON is truncated. */
export async function parseListStream<T>(
  chunks: AsyncIterable<string> | Iterable<string>,
  onItem: (item: T) => void,
): Promise<ListMeta> {
  const openBrackets: string[] = []
  let isInString = false
  let isEscaped = false
  /** The JSON text of the Kubernetes list, without the elements of its `items` array. */
  let envelope = ''
  /** The text of the item that is currently being read, or the text between two items. */
  let pending = ''
  for await (const chunk of chunks) {
    let from = 0
    const cutAt = (to: number): string => {
      const text = pending + chunk.slice(from, to)
      pending = ''
      from = to
      return text
    }
    for (let at = 0; at < chunk.length; at += 1) {
      const char = chunk[at]
      if (isEscaped) isEscaped = false
      else if (char === '"') isInString = !isInString
      else if (isInString) isEscaped = char === '\\'
      else if (char === '{' || char === '[') {
        if (openBrackets.length === itemDepth && openBrackets[1] === '[') cutAt(at)
        if (openBrackets.push(char) === itemDepth && char === '[') envelope += cutAt(at + 1)
      } else if (char === '}' || char === ']') {
        openBrackets.pop()
        if (openBrackets.length === itemDepth && openBrackets[1] === '[')
          onItem(JSON.parse(cutAt(at + 1)))
      }
    }
    pending += chunk.slice(from)
  }
  return JSON.parse(envelope + pending).metadata ?? {}
}
