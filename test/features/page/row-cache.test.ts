/** Rows are created again only when their contents have changed. */

import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { RowCache, tableRowsMax } from '../../../src/features/page/row-cache.ts'

interface Fact {
  readonly name: string
  readonly state: string
  readonly by: readonly string[]
}

let rows: RowCache<Fact, { readonly text: string }>
beforeEach(() => {
  rows = new RowCache()
})

const of = (list: readonly Fact[], context: object = {}) =>
  rows.buildRows(list, context, {
    key: ({ name }) => name,
    row: ({ name, state, by }) => ({ text: `${name} ${state} ${by}` }),
  })

const calm: Fact = { name: 'a', state: 'calm', by: ['x'] }

test('a row with the same facts stays the same row, whichever objects contain them', () => {
  assert.equal(of([{ ...calm, by: ['x'] }]).get('a'), of([calm]).get('a'))
})

test('a row with other facts is a new one', () => {
  const before = of([calm]).get('a')
  assert.equal(of([{ ...calm, state: 'odd' }]).get('a')?.text, 'a odd x')
  assert.equal(of([{ ...calm, by: ['y'] }]).get('a')?.text, 'a calm y')
  assert.equal(of([{ ...calm, by: ['x', 'y'] }]).get('a')?.text, 'a calm x,y')
  assert.notEqual(of([calm]).get('a'), before)
})

test('all rows are new if something that they share has changed', () => {
  const before = of([calm], { phase: 'joining' }).get('a')
  assert.notEqual(of([calm], { phase: 'in-sync' }).get('a'), before)
})

test('deleted rows disappear, and the number of rows is limited', () => {
  of([calm])
  assert.equal(of([]).size, 0)
  const many = Array.from({ length: tableRowsMax + 5 }, (_, index) => ({
    ...calm,
    name: `${index}`,
  }))
  assert.equal(of(many).size, tableRowsMax)
})
