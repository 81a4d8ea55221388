/** Tests the election for a LAN address on a LAN that splits, with records that arrive late or not at all. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fc } from '../../../../seed.ts'
import { Lan, type Member, stepMs, strangerMac } from './model-lan.ts'

function settled(count = 3): Lan {
  const lan = new Lan(count)
  lan.pass(10_000)
  assert.deepEqual([lan.holders, lan.takes], [[0], 1])
  return lan
}

test('the next host takes over within 2.5 s of a power cut, and the address does not move back', () => {
  const lan = settled()
  const [first] = lan.members
  first.lan = 1
  lan.pass(2_500)
  assert.equal(lan.announced, lan.members[1])
  first.gossip = 1
  lan.pass(5_000)
  Object.assign(first, { lan: 0, gossip: 0 })
  lan.announced = first
  lan.pass(2_000)
  assert.deepEqual([lan.holders, lan.announced], [[1], lan.members[1]])
})

test('it takes over within 0.3 s if the holder gives the address up', () => {
  for (let phaseMs = 0; phaseMs < 500; phaseMs += stepMs) {
    const lan = settled()
    lan.pass(phaseMs)
    lan.members[0].isReady = false
    lan.pass(300)
    assert.deepEqual(lan.holders, [1])
  }
})

test('clients never hear of a standby whose switch port was blocked, whether or not gossip takes that port', () => {
  for (const count of [2, 3]) {
    for (const gossip of [0, 1]) {
      for (const blockedMs of [1_000, 3_000, 10_000, 60_000]) {
        const lan = settled(count)
        Object.assign(lan.members[1], { lan: 1, gossip })
        lan.pass(blockedMs)
        lan.members[1].lan = 0
        lan.pass(2_000)
        assert.deepEqual(lan.holders, [0])
        lan.members[1].gossip = 0
        lan.pass(40_000)
        assert.deepEqual([...lan.heard], [lan.members[0]], `${[count, gossip, blockedMs]}`)
      }
    }
  }
})

test('the last host takes over on a LAN where nobody speaks, and answers once a client calls', () => {
  const lan = settled(2)
  lan.hasClients = false
  Object.assign(lan.members[0], { lan: 1, gossip: 1 })
  lan.pass(2_500)
  assert.equal(lan.announced, lan.members[1])
  lan.pass(10_000)
  lan.heard.clear()
  lan.hasClients = true
  lan.pass(500)
  assert.deepEqual([...lan.heard], [lan.members[1]])
})

test('silence proves nothing while the rules for probes are missing', () => {
  const lan = settled()
  for (const member of lan.members) member.hasRules = false
  lan.pass(60_000)
  assert.deepEqual([lan.holders, lan.takes], [[0], 1])
})

test('a successor that does not take the address gets further chances, ever more rarely', () => {
  const lan = settled(2)
  lan.members[1].isFrozen = true
  lan.members[0].hasSuccessor = true
  lan.pass(300_000)
  assert.deepEqual([lan.holders, lan.takes], [[0], 4])
})

test('a split of only the LAN leaves a holder in each part, and one of only the cluster changes nothing', () => {
  const lan = settled()
  lan.members[1].gossip = 1
  lan.pass(30_000)
  assert.equal(lan.takes, 1)
  Object.assign(lan.members[1], { lan: 1, gossip: 0 })
  lan.pass(60_000)
  assert.deepEqual([lan.holders, lan.takes], [[0, 1], 2])
})

test('an agent that wakes after its address has expired does not put it back', () => {
  const lan = settled()
  lan.members[0].isFrozen = true
  lan.pass(30_000)
  lan.members[0].isFrozen = false
  lan.pass(5_000)
  assert.deepEqual([lan.holders, lan.takes], [[1], 2])
})

test("another machine's address is taken only after five minutes of silence", () => {
  const lan = new Lan()
  const stranger = () => lan.members[0].election.outcome.stranger
  lan.pass(3_000)
  lan.hasStranger = true
  lan.pass(7_000)
  assert.deepEqual(stranger(), { mac: strangerMac, freeAt: undefined })
  lan.hasStranger = false
  lan.pass(295_000)
  assert.equal(lan.takes, 0)
  assert.ok(Math.abs((stranger()?.freeAt ?? 0) - 310_000) < 1_000)
  lan.pass(15_000)
  assert.deepEqual([lan.holders.length, lan.takes, stranger()], [1, 1, undefined])
})

test('the holder gives way to another machine within 6 s, but not to a single packet', () => {
  const lan = settled()
  lan.members[0].arrived.claimingMacs.push(strangerMac)
  lan.pass(10_000)
  assert.deepEqual(lan.holders, [0])
  lan.hasStranger = true
  lan.pass(6_000)
  assert.deepEqual(lan.holders, [])
  lan.hasStranger = false
  lan.pass(60_000)
  assert.equal(lan.takes, 1)
  assert.equal(lan.members[0].election.outcome.stranger?.mac, strangerMac)
})

test('a standby with a blocked port does not hide another machine from the holder', () => {
  const lan = settled(2)
  lan.members[1].lan = 1
  lan.pass(10_000)
  lan.hasStranger = true
  lan.pass(6_000)
  assert.deepEqual(lan.holders, [1])
})

test('a stray packet during a move delays it only by seconds', () => {
  const lan = settled(2)
  for (const member of lan.members) member.isReady = false
  lan.pass(1_000)
  lan.members[0].isReady = true
  lan.members[0].arrived.claimingMacs.push(strangerMac)
  lan.pass(3_000)
  assert.deepEqual(lan.holders, [0])
})

test('whatever happens, one holder remains once it is over, and has announced itself last', () => {
  const part = fc.integer({ min: 0, max: 1 })
  const state = fc.record({
    lan: part,
    gossip: part,
    isReady: fc.boolean(),
    isFrozen: fc.boolean(),
  })
  const change = fc.tuple(fc.integer({ min: 0, max: 2 }), state, fc.integer({ min: 0, max: 8_000 }))
  fc.assert(
    fc.property(fc.array(change), (changes) => {
      const lan = new Lan()
      for (const [at, changed, ms] of changes) {
        Object.assign(lan.members[at] ?? {}, changed)
        lan.pass(ms)
      }
      for (const each of lan.members)
        Object.assign(each, { lan: 0, gossip: 0, isReady: true, isFrozen: false })
      lan.pass(10_000)
      const { takes, holders } = lan
      assert.deepEqual(holders, [lan.members.indexOf(lan.announced as Member)])
      lan.pass(60_000)
      assert.deepEqual([lan.takes, lan.holders], [takes, holders])
    }),
    { numRuns: 300 },
  )
})
