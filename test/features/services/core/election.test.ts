/** Tests the election for a LAN address on a LAN that splits, with records that arrive late or not at all. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Election, lifetimeMs, type Seat } from '../../../../src/features/services/core/election.ts'
import type { LanTenure } from '../../../../src/features/services/core/listing.ts'
import { addressOf } from '../../../core/specimens.ts'
import { fc } from '../../../seed.ts'

const place = { address: addressOf('10.0.0.200'), ifindex: 2 }
const stepMs = 25

class Member {
  readonly host
  election = new Election(place, undefined, 0)
  /** Members with the same number reach each other on the LAN, or by gossip. Clients are in part 0. */
  lan = 0
  gossip = 0
  isReady = true
  isFrozen = false
  isAnswered = false
  expiresAt = 0
  published: { isReady: boolean; tenure: LanTenure | undefined } = {
    isReady: true,
    tenure: undefined,
  }

  constructor(number: number) {
    this.host = addressOf(`10.0.0.${number}`)
  }
}

class Lan {
  readonly members = [1, 2, 3].map((number) => new Member(number)) as [Member, Member, Member]
  now = 0
  hasStranger = false
  /** Whom the last announcement in part 0 has named. */
  announced: Member | undefined
  takes = 0

  get holders(): number[] {
    return this.members.flatMap(({ expiresAt }, at) => (expiresAt > this.now ? at : []))
  }

  pass(ms: number): void {
    for (const until = this.now + ms; this.now < until; this.now += stepMs) {
      for (const member of this.members) if (!member.isFrozen) this.#step(member)
      if (this.now % 100 === 0)
        for (const each of this.members)
          each.published = { isReady: each.isReady, tenure: each.election.tenure }
    }
  }

  #step(member: Member): void {
    const { election, isAnswered } = member
    const found = { isAnswered: isAnswered && election.asked !== undefined, wallMs: this.now }
    for (const { type, address } of election.step(
      member.isReady ? this.#seatOf(member) : undefined,
      found,
      this.now,
    )) {
      const near = this.members.filter((each) => each !== member && each.lan === member.lan)
      const holds = member.expiresAt > this.now
      if (type === 'hold' && !holds) this.takes += 1
      if (type !== 'ask') member.expiresAt = type === 'hold' ? this.now + lifetimeMs : 0
      else if (address !== place.address)
        member.isAnswered = near.some(({ host }) => host === address)
      else if (!holds)
        member.isAnswered = this.hasStranger || near.some(({ expiresAt }) => expiresAt > this.now)
      else if (member.lan === 0) this.announced = member
    }
  }

  #seatOf(member: Member): Seat {
    const connected = this.members.filter(
      (each) => each !== member && each.gossip === member.gossip,
    )
    const others = connected.filter(({ published }) => published.isReady)
    return {
      ...{ ...place, host: member.host, isGuarded: true, isCutOff: connected.length === 0 },
      rank: others.filter(
        ({ host, published, isFrozen }) =>
          host.value < member.host.value && !published.tenure && !isFrozen,
      ).length,
      holders: others.flatMap(({ published }) => published.tenure ?? []),
      others: others.map(({ host, published }) => `${host.text} ${published.tenure?.since}`).join(),
    }
  }
}

function settled(): Lan {
  const lan = new Lan()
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
  const lan = settled()
  lan.members[0].isReady = false
  lan.pass(300)
  assert.deepEqual(lan.holders, [1])
})

test('a host that was cut off does not take the address from the clients', () => {
  const lan = settled()
  Object.assign(lan.members[1], { lan: 1, gossip: 1 })
  lan.pass(30_000)
  Object.assign(lan.members[1], { lan: 0, gossip: 0 })
  lan.pass(2_000)
  assert.deepEqual(lan.holders, [0])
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

test('nobody takes an address that another machine answers for', () => {
  const lan = new Lan()
  lan.hasStranger = true
  lan.pass(10_000)
  assert.deepEqual([lan.takes, lan.members[0].election.isTaken(lan.now)], [0, true])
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
