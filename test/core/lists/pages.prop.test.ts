/** Tests that a list depends only on its lines, and that its index equals one that is built afresh. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { InvertedIndex } from '../../../src/core/lists/inverted-index.ts'
import {
  allLinesOfList,
  applyLineDiff,
  containerListLimits,
  diffPagedLists,
  emptyPagedList,
  keyOfLine,
  replaceAllLinesOfList,
  splitPageIntoLines,
} from '../../../src/core/lists/pages.ts'
import { PublishedContainerList } from '../../../src/core/lists/published-container-list.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { truncatedSha256 } from '../../../src/wire/lists.ts'
import { fc } from '../../seed.ts'

const words = ['db', 'web', 'größe', 'cache']
const line = fc
  .tuple(fc.nat(200), fc.subarray(words))
  .map(([key, some]) => [`k${key}`, ...some].join(' '))
const lines = fc.uniqueArray(line, { selector: keyOfLine, maxLength: 150, size: 'max' })
const listOf = (all: readonly string[]) =>
  replaceAllLinesOfList(emptyPagedList, all, truncatedSha256)
const ownList = () =>
  new PublishedContainerList('test', emptyPagedList, {
    hash: truncatedSha256,
    changed: () => undefined,
  })

it('a list has the same root however it came about, and other lines give another', () => {
  fc.assert(
    fc.property(lines, lines, (first, second) => {
      const before = listOf(first)
      const after = listOf(second.toReversed())
      assert.deepEqual(allLinesOfList(after).sort(), second.toSorted())
      assert.deepEqual(applyLineDiff(before, diffPagedLists(before, after), truncatedSha256), after)
      assert.equal(before.root === after.root, `${first.toSorted()}` === `${second.toSorted()}`)
    }),
  )
})

it('the change in a record turns the previous list into the present one', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(lines, fc.nat(1_500))), (versions) => {
      const own = ownList()
      let replica = emptyPagedList
      let now = 0
      for (const [all, pauseMs] of versions) {
        now += pauseMs
        own.set(all)
        const { root, added, removed } = own.takeVersionHeader(now)
        replica = applyLineDiff(
          replica,
          { added: splitPageIntoLines(added), removed: splitPageIntoLines(removed) },
          truncatedSha256,
        )
        assert.deepEqual(replica, listOf(all))
        assert.equal(root, replica.root)
      }
    }),
  )
})

it('lines beyond the limit of a page are counted, and return when there is room', () => {
  const all = Array.from({ length: 20_000 }, (_, at) => `k${at}`)
  const own = ownList()
  own.set(all)
  assert.equal(
    own.omittedCount,
    all.length - containerListLimits.pages * containerListLimits.pageLines,
  )
  own.set(all.slice(10_000))
  assert.deepEqual([own.omittedCount, own.current], [0, listOf(all.slice(10_000))])
})

it('after any updates, the places of a word are exactly the pages that have it', () => {
  const wordsIn = (page: string) => page.split(/[ \n]/)
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(3), fc.oneof(lines, fc.constant([])))), (updates) => {
      const index = new InvertedIndex(wordsIn)
      for (const [node, all] of updates) index.update(`n${node}` as NodeId, listOf(all))
      for (const word of words) {
        const expected = [...new Map(updates)].flatMap(([node, all]) =>
          listOf(all).pages.flatMap((text) =>
            wordsIn(text).includes(word) ? `n${node} ${text}` : [],
          ),
        )
        const found = index.pagesContaining(word).flatMap((place) => index.pageById(place) ?? [])
        assert.deepEqual(found.map(({ node, text }) => `${node} ${text}`).sort(), expected.sort())
      }
    }),
  )
})
