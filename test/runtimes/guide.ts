/** Extracts commands from the documentation, so that tests run exactly what users are told to run. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectRoot } from '../project-root.ts'

/**
 * Returns code block number `index` under a heading. `placeholders` maps words such as NODE to the values to
 * substitute.
 */
export function readCodeBlockFromGuide(
  page: string,
  title: string,
  index = 0,
  placeholders: Readonly<Record<string, string>> = {},
): string {
  const sections = readFileSync(join(projectRoot, page), 'utf8').split(/^#+ /m)
  const section = sections.find((each) => each.startsWith(`${title}\n`))
  let block = section?.match(/(?<=\n\n)(?: {4}.*\n)+/g)?.at(index)
  assert.ok(block, `${page} has no block ${index} under "${title}"`)
  for (const [word, value] of Object.entries(placeholders)) {
    assert.ok(block.includes(word), `${page}: no ${word} in\n${block}`)
    block = block.replaceAll(word, value)
  }
  return block.replace(/^ {4}/gm, '').trim()
}
