/** Tests the reported position of a mistake in JSON. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseJson } from '../../../src/wire/files/json.ts'
import { fc } from '../../seed.ts'

describe('JSON that a person wrote', () => {
  for (const [name, text, errorPosition] of [
    ['a comma too many', '{\n  "a": 1,\n}', 'line 3, column 1'],
    ['a comma too few', '{\n  "a": 1\n  "b": 2\n}', 'line 3, column 3'],
    ['a comment', '{\n  // bridge\n  "a": 1\n}', 'line 2, column 3'],
    ['single quotes', "{'a': 1}", 'line 1, column 2'],
    ['a word', '{"a": yes}', 'line 1, column 7'],
    ['a string without its end', '{"a": "b}', 'line 1, column 7'],
    ['the wrong bracket', '{"a": [1, 2}', 'line 1, column 12'],
    ['a missing end', '{"a": [1, 2]\n', 'line 2, column 1'],
    ['more than one value', '{} {}', 'line 1, column 4'],
    ['a comma behind it', '{},', 'line 1, column 3'],
    ['a name without a value', '{"a"}', 'line 1, column 5'],
    ['a comma before the first element', '[,1]', 'line 1, column 2'],
    ['nothing', '', 'line 1, column 1'],
  ] as const) {
    it(`with ${name} is wrong at ${errorPosition}`, () =>
      assert.deepEqual(parseJson(text), { errorPosition }))
  }

  it('is wrong where it was cut off or changed, and nowhere before', () => {
    const broken = fc
      .tuple(fc.json(), fc.nat(), fc.constantFrom('', '}', ']', ',', ':', '"', 'x', '{'))
      .map(([text, at, change]) => ({ text, at: at % (text.length + 1), change }))
    fc.assert(
      fc.property(broken, ({ text, at, change }) => {
        const result = parseJson(text.slice(0, at) + change)
        if ('value' in result) return
        const column = Number(/column (\d+)$/.exec(result.errorPosition)?.[1])
        assert.ok(column >= 1 && column <= at + change.length + 1, result.errorPosition)
      }),
    )
  })

  it('may be of any depth and length', () => {
    assert.deepEqual(parseJson('['.repeat(500_000)), { errorPosition: 'line 1, column 500001' })
    const long = `"${'x'.repeat(1_000_000)}"`
    assert.deepEqual(parseJson(`[${long} 1]`), { errorPosition: 'line 1, column 1000005' })
  })
})
