/** Tests that the elections for many LAN addresses stay below the rate at which switches shut a port. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SharedProbeState } from '../../../../../src/features/services/core/lan/prober.ts'
import { fc } from '../../../../seed.ts'
import { Lan, type Member, stepMs, strangerMac } from './model-lan.ts'

const hosts = [0, 1, 2]

class Addresses {
  readonly all: readonly Lan[]
  now = 0

  constructor(addressCount: number) {
    const shared = hosts.map(() => new SharedProbeState())
    this.all = Array.from({ length: addressCount }, () => new Lan(3, { addressCount, shared }))
  }

  get takes(): number {
    return this.all.reduce((sum, { takes }) => sum + takes, 0)
  }

  pass(ms: number): void {
    for (const until = this.now + ms; this.now < until; this.now += stepMs)
      for (const lan of this.all) lan.pass(stepMs)
  }

  /** Returns how long it took until the clients knew `host` as the holder of all addresses in `lans`. */
  passUntilAnnouncedBy(host: number, lans = this.all): number {
    const from = this.now
    while (!lans.every(({ announced, members }) => announced === members[host])) {
      assert.ok(this.now < from + 60_000, `host ${host} has not announced them all`)
      this.pass(stepMs)
    }
    return this.now - from
  }

  change(host: number, changed: Partial<Member>, lans = this.all): void {
    for (const { members } of lans) Object.assign(members[host] ?? {}, changed)
  }

  /** Returns the most packets that each host has sent within a second. */
  peaks(kinds: readonly ('request' | 'reply')[], since = 0): number[] {
    return hosts.map((host) => {
      const times = this.all
        .flatMap(({ members }) => kinds.flatMap((kind) => members[host]?.sentAt[kind] ?? []))
        .filter((at) => at >= since)
        .sort((a, b) => a - b)
      let peak = 0
      for (const [first, at] of times.entries())
        while ((times[first + peak] ?? Number.POSITIVE_INFINITY) < at + 1_000) peak += 1
      return peak
    })
  }

  assertNoPortWasShut(): void {
    assert.ok(Math.max(...this.peaks(['request'])) < 10, `${this.peaks(['request'])}`)
    const all = this.peaks(['request', 'reply'])
    assert.ok(Math.max(...all) <= 15, `${all}`)
  }
}

function settled(count: number): Addresses {
  const addresses = new Addresses(count)
  addresses.passUntilAnnouncedBy(0)
  addresses.pass(30_000)
  assert.equal(addresses.takes, count)
  return addresses
}

/** Cuts the first host off, and returns how long the second needs. Gossip notices the failure after 3 s. */
function failOver(addresses: Addresses): number {
  addresses.change(0, { lan: 1 })
  const from = addresses.now
  const isOver = () => addresses.all.every(({ announced, members }) => announced === members[1])
  while (!isOver() && addresses.now < from + 3_000) addresses.pass(stepMs)
  addresses.change(0, { gossip: 1 })
  addresses.passUntilAnnouncedBy(1)
  return addresses.now - from
}

test('with fifty addresses, a standby sends two probes a second, and the holder fewer than ten packets', () => {
  const addresses = settled(50)
  const since = addresses.now
  addresses.pass(120_000)
  assert.deepEqual(addresses.peaks(['request'], since), [2, 2, 1])
  assert.ok(Math.max(...addresses.peaks(['request', 'reply'], since)) < 10)
  addresses.assertNoPortWasShut()
})

for (const [count, limitMs] of [
  [4, 2_100],
  [8, 3_100],
  [50, 8_500],
] as const)
  test(`the next host takes ${count} addresses within ${limitMs} ms of a power cut, and nobody competes`, (t) => {
    for (const phaseMs of count > 8 ? [250, 375] : [0, 125, 250, 375]) {
      const addresses = settled(count)
      addresses.pass(phaseMs)
      const tookMs = failOver(addresses)
      t.diagnostic(`${tookMs} ms`)
      assert.ok(tookMs <= limitMs)
      addresses.pass(30_000)
      assert.equal(addresses.takes, 2 * count)
      for (const { heard, members } of addresses.all)
        assert.deepEqual([...heard], members.slice(0, 2))
      addresses.assertNoPortWasShut()
    }
  })

test('one of fifty addresses moves within 0.3 s if its holder gives it up', () => {
  const addresses = settled(50)
  const one = addresses.all.slice(20, 21)
  addresses.change(0, { isReady: false }, one)
  assert.ok(addresses.passUntilAnnouncedBy(1, one) <= 300)
  addresses.pass(10_000)
  assert.equal(addresses.takes, 51)
})

test('answers for the other addresses do not hide that the holder has lost one', () => {
  const addresses = settled(50)
  const one = addresses.all.slice(20, 21)
  addresses.change(0, { isFrozen: true, expiresAt: 0 }, one)
  assert.ok(addresses.passUntilAnnouncedBy(1, one) <= 28_000)
  assert.equal(addresses.takes, 51)
})

test('clients never hear of a standby whose switch port was blocked while it took the addresses', () => {
  for (const blockedMs of [1_000, 5_000, 30_000]) {
    const addresses = settled(50)
    addresses.change(1, { lan: 1 })
    addresses.pass(blockedMs)
    // An announcement whose last probe has just been lost is the one gap.
    const isBursting = () =>
      addresses.all.some(
        ({ members }) => (members[1].sentAt.request.at(-1) ?? 0) > addresses.now - 100,
      )
    while (isBursting()) addresses.pass(stepMs)
    addresses.change(1, { lan: 0 })
    addresses.pass(30_000)
    for (const { heard, holders, members } of addresses.all)
      assert.deepEqual([[...heard], holders], [[members[0]], [0]])
    addresses.assertNoPortWasShut()
  }
})

test('probes that could not be sent prove nothing about the other addresses', () => {
  const addresses = settled(8)
  addresses.change(1, { lan: 1 })
  for (let step = 0; step < 400; step += 1) {
    // The agent withholds the observation from the step that follows a failure.
    for (const { members } of addresses.all)
      members[1].hasRules = (members[1].sentAt.request.at(-1) ?? 0) < addresses.now - 250
    addresses.pass(stepMs)
  }
  assert.equal(addresses.takes, 8)
})

test('fifty addresses of another machine are all reported, and none is taken', () => {
  const addresses = new Addresses(50)
  for (const lan of addresses.all) lan.hasStranger = true
  addresses.pass(90_000)
  for (let round = 0; round < 30; round += 1) {
    addresses.pass(1_000)
    for (const { members } of addresses.all)
      assert.deepEqual(members[0].election.outcome.stranger, {
        mac: strangerMac,
        freeAt: undefined,
      })
  }
  assert.equal(addresses.takes, 0)
  addresses.assertNoPortWasShut()
})

test('whatever happens, the limit holds, and each address ends with one holder that has announced itself last', () => {
  const part = fc.integer({ min: 0, max: 1 })
  const state = fc.record({
    lan: part,
    gossip: part,
    isReady: fc.boolean(),
    isFrozen: fc.boolean(),
  })
  const change = fc.tuple(fc.constantFrom(...hosts), state, fc.integer({ min: 0, max: 8_000 }))
  fc.assert(
    fc.property(fc.array(change), (changes) => {
      const addresses = new Addresses(12)
      for (const [host, changed, ms] of changes) {
        addresses.change(host, changed)
        addresses.pass(ms)
      }
      for (const host of hosts)
        addresses.change(host, { lan: 0, gossip: 0, isReady: true, isFrozen: false })
      addresses.pass(30_000)
      const { takes } = addresses
      for (const { holders, members, announced } of addresses.all)
        assert.deepEqual(holders, [members.indexOf(announced as Member)])
      addresses.pass(30_000)
      assert.equal(addresses.takes, takes)
      assert.ok(Math.max(...addresses.peaks(['request'])) < 10)
    }),
    { numRuns: 15 },
  )
})
