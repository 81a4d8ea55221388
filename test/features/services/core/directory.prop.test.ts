/** Tests that the addresses of services depend only on the present lists, and that no two services share one. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '../../../../src/core/records/record.ts'
import { Directory } from '../../../../src/features/services/core/directory.ts'
import { lineOf, listingOn } from '../../../../src/features/services/core/listing.ts'
import { fc } from '../../../seed.ts'

const small = fc.integer({ min: 1, max: 3 })
const line = fc
  .tuple(
    small,
    fc.constantFrom('@', '='),
    small,
    small,
    fc.constantFrom(
      '#c +10.0.0.1',
      '#c +10.0.0.1,paused ^10.1.0.9,5,10.1.0.1,1',
      '&10.1.0.9,5,1,80/tcp+53-54/udp,02:00:00:00:00:01,7,02:00:00:00:00:02 ~5',
      '~5',
      '~9',
      '~9 !5',
      '!9',
    ),
  )
  .map(
    ([service, mark, address, since, rest]) =>
      `s${service} ${mark}10.9.0.${address},${since} ${rest}`,
  )
const update = fc.tuple(small, fc.array(line, { maxLength: 3 }), fc.boolean())

const resultOf = (directory: Directory): string[] =>
  [...directory.all()]
    .map(({ name, claims }) => `${name} ${claims.map(({ address }) => address.text)}`)
    .sort()

test('the directory equals one that is built afresh, and gives each address once', () => {
  fc.assert(
    fc.property(fc.array(update, { maxLength: 12 }), (updates) => {
      const [directory, fresh] = [new Directory(() => true), new Directory(() => true)]
      const latest = new Map<NodeId, string>()
      for (const [number, lines, settles] of updates) {
        latest.set(`n${number}` as NodeId, lines.join('\n'))
        directory.update(`n${number}` as NodeId, lines.join('\n'))
        if (settles) directory.settle()
      }
      for (const [node, text] of [...latest].reverse()) fresh.update(node, text)
      for (const each of [directory, fresh]) each.settle()
      assert.deepEqual(resultOf(directory), resultOf(fresh))
      const addresses = [...directory.all()].flatMap(({ claims }) =>
        claims.map(({ address }) => address.text),
      )
      assert.equal(new Set(addresses).size, addresses.length)
    }),
    { numRuns: 2_000 },
  )
})

test('a line is read as it was written, and no text makes its reader throw', () => {
  fc.assert(
    fc.property(line, (text) => assert.equal(lineOf(listingOn(text) ?? assert.fail()), text)),
  )
  const word = fc.tuple(fc.constantFrom(...'@=#+^&~!'), fc.string()).map((parts) => parts.join(''))
  fc.assert(
    fc.property(fc.array(word), (words) =>
      assert.equal(listingOn(['s', ...words].join(' '))?.service, 's'),
    ),
  )
})
