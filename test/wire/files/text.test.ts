/** Tests text written by people, as editors, shells and container engines pass it on. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { decodeLines, decodeText, unquote } from '../../../src/wire/files/text.ts'
import { textEncodings } from './text-encodings.ts'

const text = '# Grüße\nport: 1\n\nname: a\n'

describe('written text', () => {
  for (const [name, save] of textEncodings) {
    it(`is the same ${name}`, () => assert.equal(decodeText(save(text)), text))
  }

  it('shows where another encoding begins, and keeps the rest', () => {
    assert.equal(decodeText(Buffer.from('# Grüße\na: 1', 'latin1')), '# Gr\uFFFD\uFFFDe\na: 1')
  })

  it('has no byte order marks inside where files were joined', () => {
    assert.equal(decodeText(Buffer.from('\uFEFFa\n\uFEFFb\n')), 'a\nb\n')
  })

  it('has lines without spaces and quotes around them', () => {
    assert.deepEqual(decodeLines(Buffer.from(' "a" \r\n\r\n\tb\rc')), ['a', 'b', 'c'])
  })
})

describe('quotes', () => {
  for (const [written, expected] of [
    ['"pods"', 'pods'],
    [" 'pods'\r", 'pods'],
    ['" a, b "', 'a, b'],
    ['"a","b"', '"a","b"'],
    ['"a', '"a'],
    ['""', ''],
    ['"', '"'],
    [`"it's"`, "it's"],
  ] as const) {
    it(`are ${written === expected ? 'kept' : 'removed'} in ${JSON.stringify(written)}`, () =>
      assert.equal(unquote(written), expected))
  }
})
