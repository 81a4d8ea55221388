/** Compares the index with a search of the files, while they are replaced. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LineIndex } from '../../../../src/features/names/core/line-index.ts'
import { countExecutedBasicBlocks } from '../../../count-basic-blocks.ts'
import { fc } from '../../../seed.ts'

const words = ['db', 'db2', 'web', 'db.shop', 'a/db']
const line = fc
  .tuple(fc.nat(200), fc.subarray(words, { minLength: 1 }))
  .map(([last, some]) => `10.0.0.${last} ${some.join(' ')}`)
const lines = fc.uniqueArray(line, { maxLength: 40, size: 'max' })

test('finds what a search of the present files finds', () => {
  const changes = fc.array(fc.tuple(fc.constantFrom('a', 'b', 'c'), lines, fc.nat(40)))
  fc.assert(
    fc.property(changes, (all) => {
      const index = new LineIndex((each) => each.split(' ').slice(1))
      const files = new Map<string, string[]>()
      for (const [file, fresh, kept] of all) {
        const next = [...new Set([...(files.get(file) ?? []).slice(0, kept), ...fresh])].slice(
          0,
          40,
        )
        files.set(file, next)
        index.replace(file, next.map((each) => `${each}\n`).join(''))
        for (const word of words) {
          const expected = [...files.values()]
            .flat()
            .filter((each) => each.split(' ').includes(word))
          assert.deepEqual(index.find(word).toSorted(), expected.sort())
        }
      }
    }),
  )
})

test("removing a host's names costs no more among many hosts", () => {
  const workAmong = (hosts: number): number => {
    const index = new LineIndex((line) => line.split(' '))
    const fileOf = (host: number) =>
      Array.from({ length: 100 }, (_, at) => `${host}-${at}\n`).join('')
    for (let host = 0; host < hosts; host += 1) index.replace(`${host}`, fileOf(host))
    return countExecutedBasicBlocks(() => index.replace('0', ''))
  }
  assert.ok(workAmong(200) < 1.5 * workAmong(2))
})
