/** Tests the map: every subnet has its own place, and neighbouring subnets are close together. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import {
  gridSizeFor,
  hilbertIndexAt,
  hilbertPointAt,
} from '../../../src/features/page/browser/hilbert.ts'

for (const bits of [0, 1, 2, 3, 5, 6, 10, 11, 12]) {
  describe(`a map of 2^${bits} cells`, () => {
    const count = 2 ** bits
    const { columns, rows } = gridSizeFor(bits)
    const points = Array.from({ length: count }, (_, index) => hilbertPointAt(index, bits))

    test('has one place for each, and one cell for each place', () => {
      assert.equal(columns * rows, count)
      assert.equal(new Set(points.map(({ x, y }) => y * columns + x)).size, count)
      assert.ok(points.every(({ x, y }) => x >= 0 && x < columns && y >= 0 && y < rows))
    })

    test('leads from each to the next in one step', () => {
      for (const [index, { x, y }] of points.entries()) {
        const next = points[index + 1]
        if (next) assert.equal(Math.abs(next.x - x) + Math.abs(next.y - y), 1, `after ${index}`)
      }
    })

    test('finds the number of each place', () => {
      assert.deepEqual(
        points.map((point) => hilbertIndexAt(point, bits)),
        points.map((_, index) => index),
      )
    })
  })
}

test('shows a quarter of the pool as a square', () => {
  const points = Array.from({ length: 256 }, (_, index) => hilbertPointAt(256 + index, 10))
  const span = (values: number[]): number => Math.max(...values) - Math.min(...values)
  assert.deepEqual([span(points.map(({ x }) => x)), span(points.map(({ y }) => y))], [15, 15])
})
