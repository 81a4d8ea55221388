/** Checks that the generated parts of the documentation are up to date. `npm run docs` rewrites them. */

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'

/**
 * Asserts that a generated section of a page equals `expected`. The section lies between two HTML comments, whose text
 * ends in `markerSuffix`.
 */
export function assertGeneratedSectionIsCurrent(
  path: URL,
  expected: string,
  markerSuffix = '',
): void {
  const text = readFileSync(path, 'utf8')
  const start = text.indexOf('\n', text.indexOf(`<!-- generated${markerSuffix}`)) + 1
  const end = text.indexOf(`<!-- end${markerSuffix} -->`)
  assert.ok(start > 0 && end >= start, `${path.pathname} has no place for it`)
  assertGeneratedPageIsCurrent(path, `${text.slice(0, start)}${expected}${text.slice(end)}`)
}

export function assertGeneratedPageIsCurrent(path: URL, expected: string): void {
  if (process.env.UPDATE_DOCS) writeFileSync(path, expected)
  else assert.equal(readFileSync(path, 'utf8'), expected, 'the page is old: npm run docs')
}
