/** Compares the reader of lists with JSON.parse. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseListStream } from '../../../src/features/kubernetes/list-stream.ts'
import { fc } from '../../seed.ts'

const tricky = fc.string({ unit: fc.constantFrom(...'{}[]"\\,a') })
/** Once JSON.parse of Node 24 has seen a key with a backslash, it takes other keys with an escape for that one. */
const stringUnit = fc.constantFrom(...'{}[]",a')
const item = fc.dictionary(
  fc.string({ unit: stringUnit }),
  fc.oneof(tricky, fc.jsonValue({ stringUnit })),
)

it('reads any list, however it is cut into chunks', () =>
  fc.assert(
    fc.asyncProperty(
      fc.record({ items: fc.option(fc.array(item)), metadata: item }),
      fc.record({ isReversed: fc.boolean(), indent: fc.nat(1), size: fc.nat(40) }),
      async ({ items, metadata }, { isReversed, indent, size }) => {
        const list = isReversed ? { items, metadata } : { metadata, items }
        const text = JSON.stringify(list, undefined, indent)
        const taken: unknown[] = []
        const chunks = text.match(new RegExp(`.{1,${size + 1}}`, 'gs')) ?? []
        const read = await parseListStream(chunks, (each) => taken.push(each))
        const parsed = JSON.parse(text)
        assert.deepEqual([read, taken], [parsed.metadata, parsed.items ?? []])
      },
    ),
  ))

it('rejects a list that ends early, wherever it does', async () => {
  const text = '{"metadata":{"resourceVersion":"1"},"items":[{"a":[1]},{"b":"]}"}]}'
  for (let end = 0; end < text.length; end += 1)
    await assert.rejects(parseListStream([text.slice(0, end)], () => {}))
})
