/** Tests that the addresses of services depend only on the present lists, and that no two services share one. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  allLinesOfList,
  diffPagedLists,
  emptyPagedList,
  keyOfLine,
  type PagedList,
  replaceAllLinesOfList,
} from '../../../../src/core/lists/pages.ts'
import type { NodeId } from '../../../../src/core/records/record.ts'
import { ServiceDirectory } from '../../../../src/features/services/core/directory.ts'
import {
  parseContainerLine,
  parseServiceLine,
  serializeServiceListing,
} from '../../../../src/features/services/core/listing.ts'
import { truncatedSha256 } from '../../../../src/wire/lists.ts'
import { fc } from '../../../seed.ts'

const small = fc.integer({ min: 1, max: 3 })
const listingLines = fc
  .tuple(
    small,
    fc.constantFrom('@', '='),
    small,
    small,
    fc.constantFrom<readonly string[]>(
      ['', '#c +10.0.0.1'],
      ['', '#c +10.0.0.1', '#d +10.0.0.2,starting +fd00::2'],
      [' ^10.1.0.9,5,10.1.0.1,1', '#c +10.0.0.1,paused'],
      [' &10.1.0.9,5,1,80/tcp+53-54/udp,02:00:00:00:00:01,7,02:00:00:00:00:02 ~5'],
      [' ~5'],
      [' ~9'],
      [' ~9 !5'],
      [' !9'],
    ),
  )
  .map(([service, mark, address, since, [rest, ...containers]]) => [
    `s${service} ${mark}10.9.0.${address},${since}${rest}`,
    ...containers.map((each, at) => `s${service},10.0.0.${at + 1} ${each}`),
  ])
const update = fc.tuple(
  small,
  fc.uniqueArray(listingLines, { maxLength: 3, selector: ([first = '']) => keyOfLine(first) }),
  fc.boolean(),
)

const resultOf = (directory: ServiceDirectory): string[] =>
  [...directory.all()]
    .map(({ name, claims, listings }) => {
      const lines = listings.flatMap(([node, listing]) => [
        node,
        ...serializeServiceListing(listing),
      ])
      return `${name} ${claims.map(({ address }) => address.text)} ${lines}`
    })
    .sort()

test('the directory equals one that is built afresh, and gives each address once', () => {
  fc.assert(
    fc.property(fc.array(update, { maxLength: 12 }), (updates) => {
      const directory = new ServiceDirectory(() => true)
      const fresh = new ServiceDirectory(() => true)
      const latest = new Map<NodeId, PagedList>()
      for (const [number, lines, settles] of updates) {
        const node = `n${number}` as NodeId
        const before = latest.get(node) ?? emptyPagedList
        const after = replaceAllLinesOfList(before, lines.flat(), truncatedSha256)
        latest.set(node, after)
        directory.update(node, diffPagedLists(before, after))
        if (settles) directory.reevaluateStale()
      }
      for (const [node, list] of [...latest].reverse())
        fresh.update(node, { added: allLinesOfList(list), removed: [] })
      for (const each of [directory, fresh]) each.reevaluateStale()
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
    fc.property(listingLines, (lines) => {
      const [first = '', ...others] = lines
      const listing = {
        ...(parseServiceLine(first) ?? assert.fail()),
        containers: others.map(parseContainerLine),
      }
      assert.deepEqual(serializeServiceListing(listing), lines)
    }),
  )
  const word = fc.tuple(fc.constantFrom(...'@=#+^&~!'), fc.string()).map((parts) => parts.join(''))
  fc.assert(
    fc.property(fc.array(word), (words) => {
      assert.equal(parseServiceLine(['s', ...words].join(' '))?.service, 's')
      assert.ok(parseContainerLine(['s,1', ...words].join(' ')).backends.length <= words.length)
    }),
  )
})

test('thousands of services that claim one address cost work in proportion to their number', (t) => {
  const lookups = t.mock.method(ServiceDirectory.prototype, 'forgetCutoffOf')
  const directory = new ServiceDirectory(() => true)
  const added = Array.from({ length: 1_000 }, (_, at) => `s${at} @10.9.0.1,${2_000 - at} ~9`)
  directory.update('n' as NodeId, { added, removed: [] })
  directory.reevaluateStale()
  const owners = [...directory.all()].filter(({ claims }) => claims.length > 0)
  assert.deepEqual(
    owners.map(({ name }) => name),
    ['s999'],
  )
  assert.ok(lookups.mock.callCount() < 10 * added.length)
})
