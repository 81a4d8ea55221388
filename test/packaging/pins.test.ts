/** Tests that `npm update` cannot change a package whose internals we rely on. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'

const read = (file: string): Promise<string> =>
  readFile(new URL(`../../${file}`, import.meta.url), 'utf8')

test('every package in libraries.md is pinned to an exact version', async () => {
  const { dependencies, devDependencies, overrides } = JSON.parse(await read('package.json'))
  const versions = { ...dependencies, ...devDependencies, ...overrides }
  const packages =
    (await read('docs/internals/libraries.md')).match(/(?<=^\| `)[^`]+/gm) ??
    assert.fail('the page lists no packages')
  for (const name of packages) assert.match(versions[name] ?? '', /(^|@)\d+\.\d+\.\d+$/, name)
})
