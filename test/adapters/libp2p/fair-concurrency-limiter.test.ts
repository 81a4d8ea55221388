import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FairConcurrencyLimiter } from '../../../src/adapters/libp2p/fair-concurrency-limiter.ts'

const holder = (name: string) => ({ name })

function filled(slotToEvict: 'first' | 'last') {
  const shares = new FairConcurrencyLimiter<{ name: string }>({
    totalMax: 4,
    perAddressMax: 3,
    slotToEvict,
  })
  const names = ['a1', 'a2', 'a3', 'b1']
  for (const name of names) {
    assert.deepEqual(shares.acquire(name.charAt(0), holder(name)), {
      admitted: true,
      displaced: undefined,
    })
  }
  return shares
}

test('at the limit of an address its first holder gives way, if the first loses', () => {
  assert.equal(filled('first').acquire('a', holder('a4')).displaced?.name, 'a1')
})

test('at the limit of an address the newcomer is refused, if the last loses', () => {
  const shares = filled('last')
  assert.equal(shares.acquire('a', holder('a4')).admitted, false)
  assert.equal(shares.size, 4)
})

test('if all places are taken, the address with the most gives one to the others', () => {
  for (const [loser, displaced] of [
    ['first', 'a1'],
    ['last', 'a3'],
  ] as const) {
    const shares = filled(loser)
    const placed = shares.acquire('c', holder('c1'))
    assert.deepEqual([placed.admitted, placed.displaced?.name], [true, displaced])
    assert.equal(shares.size, 4)
  }
})

test('if nobody has more than the newcomer, nobody gives way', () => {
  const shares = new FairConcurrencyLimiter({ totalMax: 2, perAddressMax: 2, slotToEvict: 'last' })
  shares.acquire('a', holder('a1'))
  shares.acquire('b', holder('b1'))
  assert.equal(shares.acquire('b', holder('b2')).admitted, false)
})

test('below the limit there is room again', () => {
  const shares = new FairConcurrencyLimiter<{ name: string }>({
    totalMax: 1,
    perAddressMax: 1,
    slotToEvict: 'last',
  })
  const first = holder('a')
  shares.acquire('a', first)
  assert.equal(shares.acquire('a', holder('b')).admitted, false)
  shares.release(first)
  assert.equal(shares.acquire('a', holder('b')).admitted, true)
})
