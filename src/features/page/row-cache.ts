/** Caches the rows of one of the web page's tables, so that a row stays the same object until its content changes. */

import { isDeepEqual } from '../../core/step/equal.ts'

interface CachedRow<T, R> {
  readonly of: T
  readonly row: R
}

export class RowCache<T extends object, R extends object> {
  #cachedRows: ReadonlyMap<string, CachedRow<T, R>> = new Map()
  #context: object = {}

  /**
   * Converts the items of `list` to at most `tableRowsMax` table rows. Pass any other data that the rows depend on as
   * `context`. When `context` changes, all cached rows are rebuilt.
   */
  buildRows(
    list: readonly T[],
    context: object,
    { key, row }: { key: (each: T) => string; row: (each: T) => R },
  ): ReadonlyMap<string, R> {
    const before = isDeepEqual(this.#context, context) ? this.#cachedRows : undefined
    const cachedRows = new Map<string, CachedRow<T, R>>()
    const rows = new Map<string, R>()
    for (const each of list) {
      if (rows.size >= tableRowsMax) break
      const name = key(each)
      const old = before?.get(name)
      const entry = old && isDeepEqual(old.of, each) ? old : { of: each, row: row(each) }
      cachedRows.set(name, entry)
      rows.set(name, entry.row)
    }
    this.#cachedRows = cachedRows
    this.#context = context
    return rows
  }
}

export const tableRowsMax = 8_192
