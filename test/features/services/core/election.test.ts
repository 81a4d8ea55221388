/** Tests the election for a LAN address on a LAN that splits, with records that arrive late or not at all. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type ActionOnLanAddress,
  type CandidateForLanAddress,
  LanAddressElection,
  lanAddressLifetimeMs,
} from '../../../../src/features/services/core/lan/election.ts'
import { isConfirmedOwnerOfLanAddress } from '../../../../src/features/services/core/listing.ts'
import { parseAddressOrThrow } from '../../../core/fixtures.ts'
import { fc } from '../../../seed.ts'

const stepMs = 25
const strangerMac = '52:54:00:00:00:09'
const fresh = { tenure: undefined, takenAt: 0, stranger: undefined, ifindex: 0, wallMs: 0 }

class Member {
  readonly host
  readonly mac
  election = new LanAddressElection(fresh, 0)
  /** Members with the same number reach each other on the LAN, or by gossip. Clients are in part 0. */
  lan = 0
  gossip = 0
  isReady = true
  isFrozen = false
  hasRules = true
  hasSuccessor = false
  expiresAt = 0
  arrived = { claimingMacs: [] as string[], isUsedByClient: false }
  candidacy = ''
  /** The last record that has arrived from each of the others. */
  readonly records = new Map<
    Member,
    ReturnType<LanAddressElection['outcome']> & { isReady: boolean }
  >()

  constructor(number: number) {
    this.host = parseAddressOrThrow(`10.0.0.${number}`)
    this.mac = `02:00:00:00:00:0${number}`
  }
}

class Lan {
  readonly members: [Member, Member, ...Member[]]
  now = 0
  hasStranger = false
  hasClients = true
  /** Whom the last announcement in part 0 has named. */
  announced: Member | undefined
  /** The members that have announced the address to the clients, or would have answered them. */
  readonly heard = new Set<Member>()
  takes = 0

  constructor(count = 3) {
    this.members = [new Member(1), new Member(2), ...(count > 2 ? [new Member(3)] : [])]
  }

  get holders(): number[] {
    return this.members.flatMap(({ expiresAt }, at) => (expiresAt > this.now ? at : []))
  }

  pass(ms: number): void {
    for (const until = this.now + ms; this.now < until; this.now += stepMs) {
      for (const member of this.members) {
        if (this.now % 100 === 0) this.#publish(member)
        if (member.lan === 0 && this.#answers(member)) this.heard.add(member)
        member.arrived.isUsedByClient ||= this.hasClients && member.lan === 0
        if (!member.isFrozen) this.#step(member)
      }
    }
  }

  #publish(member: Member): void {
    const record = { ...member.election.outcome(this.now), isReady: member.isReady }
    for (const other of this.members)
      if (other !== member && other.gossip === member.gossip) other.records.set(member, record)
  }

  #answers({ election, expiresAt }: Member): boolean {
    const { tenure } = election.outcome(this.now)
    return expiresAt > this.now && tenure !== undefined && isConfirmedOwnerOfLanAddress(tenure)
  }

  #step(member: Member): void {
    const { election, arrived, hasRules } = member
    const candidacy = member.isReady ? this.#candidacyOf(member) : undefined
    const text = JSON.stringify(candidacy ?? '', (key, value) => (key === 'host' ? '' : value))
    if (this.now < election.nextStepAt && text === member.candidacy) return
    member.candidacy = text
    member.arrived = { claimingMacs: [], isUsedByClient: false }
    for (const action of election.step(candidacy, hasRules ? arrived : undefined, this.now))
      this.#perform(member, action)
  }

  #perform(member: Member, action: ActionOnLanAddress): void {
    const near = this.members.filter((each) => each !== member && each.lan === member.lan)
    if (action === 'hold' && member.expiresAt <= this.now) this.takes += 1
    if (action === 'hold') member.expiresAt = this.now + lanAddressLifetimeMs
    if (action === 'release') member.expiresAt = 0
    if (action === 'probe') {
      for (const other of near) other.arrived.isUsedByClient = true
      const macs = near.filter((other) => this.#answers(other)).map(({ mac }) => mac)
      member.arrived.claimingMacs.push(
        ...macs,
        ...(this.hasStranger && member.lan === 0 ? [strangerMac] : []),
      )
    }
    if (action !== 'announce') return
    for (const other of near) other.arrived.claimingMacs.push(member.mac)
    if (member.lan !== 0) return
    this.announced = member
    this.heard.add(member)
  }

  #candidacyOf({ host, mac, gossip, records, hasSuccessor }: Member): CandidateForLanAddress {
    const rivals = [...records].map(([other, record]) => ({
      ...record,
      mac: other.mac,
      served: record.isReady ? ['web'] : [],
      isAway: other.gossip !== gossip,
      isBefore: other.host.value < host.value && !other.isFrozen,
    }))
    const connected = rivals.filter(({ isAway }) => !isAway)
    return {
      ifindex: 2,
      host,
      mac,
      rivals,
      hasSuccessor,
      mayTake: true,
      isCutOff: connected.length === 0,
      rank: connected.filter(({ isBefore, isReady, tenure }) => isBefore && isReady && !tenure)
        .length,
    }
  }
}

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
  const stranger = () => lan.members[0].election.outcome(lan.now).stranger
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
  assert.equal(lan.members[0].election.outcome(lan.now).stranger?.mac, strangerMac)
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
