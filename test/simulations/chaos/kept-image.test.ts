/** Tests that no test runs a kept image of other sources. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, renameSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { imageCacheKey } from '../../../simulations/chaos/kept-image.ts'

test("an image's digest changes with every source, and with nothing else", () => {
  using checkout = mkdtempDisposableSync(join(tmpdir(), 'starling-digest-'))
  const at = (file: string) => join(checkout.path, file)
  for (const folder of ['src/core', 'deploy']) mkdirSync(at(folder), { recursive: true })
  const digests = [
    () => writeFileSync(at('Dockerfile'), 'one'),
    () => writeFileSync(at('src/core/a.ts'), 'one'),
    () => writeFileSync(at('src/core/a.ts'), 'two'),
    () => renameSync(at('src/core/a.ts'), at('src/core/b.ts')),
    () => writeFileSync(at('deploy/.env'), 'one'),
  ].map((change) => {
    change()
    return imageCacheKey(checkout.path)
  })
  assert.equal(new Set(digests).size, digests.length)
  writeFileSync(at('README.md'), 'one')
  assert.equal(imageCacheKey(checkout.path), digests.at(-1))
})
