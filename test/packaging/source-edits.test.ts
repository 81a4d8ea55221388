/** Tests that the build notices when a package has changed under one of its edits. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { LengthPrefixedDecoder as OriginalDecoder } from '@libp2p/utils'
import { build } from 'esbuild'
import { editing, plainOrder, quietEnd, type SourceEdit } from '../../packaging/source-edits.ts'

/** Bundles a module of a real package with an edit, and loads the result. */
async function loadEdited(file: string, edit: SourceEdit) {
  const { outputFiles } = await build({
    entryPoints: [join(import.meta.dirname, '../../node_modules', file)],
    plugins: [editing(edit)],
    bundle: true,
    format: 'esm',
    write: false,
    logLevel: 'silent',
  })
  return import(`data:text/javascript,${encodeURIComponent(outputFiles[0]?.text ?? '')}`)
}

function decodeSplit(decoder: OriginalDecoder, bytes: Uint8Array, cut: number): number[][] {
  const frames = [...decoder.decode(bytes.slice(0, cut)), ...decoder.decode(bytes.slice(cut))]
  return frames.map((frame) => [...frame.subarray()])
}

const decoderFile = '@libp2p/utils/dist/src/length-prefixed-decoder.js'

describe("an edit of a package's source", () => {
  it('lets the decoder return the same frames, however the bytes are split', async () => {
    const { LengthPrefixedDecoder } = await loadEdited(decoderFile, quietEnd)
    assert.match(String(LengthPrefixedDecoder), /while \(this.buffer.byteLength > 0\)/)
    const bytes = Uint8Array.of(2, 7, 8, 1, 9, 0)
    for (let cut = 0; cut <= bytes.length; cut += 1) {
      assert.deepEqual(
        decodeSplit(new LengthPrefixedDecoder(), bytes, cut),
        decodeSplit(new OriginalDecoder(), bytes, cut),
      )
    }
  })

  it('lets the peer store sort protocols without collation rules', async (t) => {
    const { toPeerPB } = await loadEdited(
      '@libp2p/peer-store/dist/src/utils/to-peer-pb.js',
      plainOrder,
    )
    const localeCompare = t.mock.method(String.prototype, 'localeCompare')
    const { protocols } = await toPeerPB({}, { protocols: ['/b', '/c', '/a'] }, 'patch', {})
    assert.deepEqual(protocols, ['/a', '/b', '/c'])
    assert.equal(localeCompare.mock.callCount(), 0)
  })

  for (const [what, change] of [
    ['its text is gone', { from: /no such text/g }],
    ['its file is gone', { files: /no-such-file/ }],
    ['it matches more often than expected', { count: 0 }],
  ] as const) {
    it(`fails the build if ${what}`, () =>
      assert.rejects(
        loadEdited(decoderFile, { ...quietEnd, ...change }),
        /the edit quiet-end matches \d+ times, not/,
      ))
  }
})
