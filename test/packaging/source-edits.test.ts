/** Tests that the build notices when a package has changed under one of its edits. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { build } from 'esbuild'
import { editing, parsersAlone, type SourceEdit } from '../../packaging/source-edits.ts'

async function bundled(change: Partial<SourceEdit>): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: "export * from 'ip-num'", resolveDir: join(import.meta.dirname, '../..') },
    plugins: [editing({ ...parsersAlone, ...change })],
    bundle: true,
    write: false,
    logLevel: 'silent',
  })
  return outputFiles[0]?.text ?? ''
}

describe("an edit of a package's source", () => {
  it('changes the bundle', async () => {
    assert.match(await bundled({ to: '$&' }), /LOOPBACK_RANGE = /)
    assert.doesNotMatch(await bundled({}), /LOOPBACK_RANGE = /)
  })

  for (const [what, change] of [
    ['its text is gone', { from: /no such text/g }],
    ['its file is gone', { files: /no-such-file/ }],
    ['it matches more often than expected', { count: 1 }],
  ] as const) {
    it(`fails the build if ${what}`, () =>
      assert.rejects(bundled(change), /the edit parsers-alone matches \d+ times, not/))
  }
})
