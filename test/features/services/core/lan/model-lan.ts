/** A model of a LAN that splits, and of records that arrive late or not at all, in which elections run in virtual time. */

import {
  type ActionOnLanAddress,
  type CandidateForLanAddress,
  LanAddressElection,
  lanAddressLifetimeMs,
} from '../../../../../src/features/services/core/lan/lan-address-election.ts'
import { SharedProbeState } from '../../../../../src/features/services/core/lan/prober.ts'
import { isConfirmedOwnerOfLanAddress } from '../../../../../src/features/services/core/listing.ts'
import { parseAddressOrThrow } from '../../../../core/fixtures.ts'

export const stepMs = 25
export const strangerMac = '52:54:00:00:00:09'
const fresh = { tenure: undefined, takenAt: 0, stranger: undefined, ifindex: 0, wallMs: 0 }

export class Member {
  readonly host
  readonly mac
  readonly election
  /** When this member has sent a probe or an announcement, and when it has answered a probe. */
  readonly sentAt = { request: [] as number[], reply: [] as number[] }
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
  readonly records = new Map<Member, LanAddressElection['outcome'] & { isReady: boolean }>()

  constructor(number: number, shared: SharedProbeState) {
    this.election = new LanAddressElection(fresh, shared, 0)
    this.host = parseAddressOrThrow(`10.0.0.${number}`)
    this.mac = `02:00:00:00:00:0${number}`
  }
}

/** The elections for one address. */
export class Lan {
  readonly members: [Member, Member, ...Member[]]
  now = 0
  hasStranger = false
  hasClients = true
  /** The member that last announced the address in part 0 of the LAN. */
  announced: Member | undefined
  /** The members that have announced the address to the clients, or would have answered them. */
  readonly heard = new Set<Member>()
  takes = 0

  readonly #addressCount: number

  /** The elections for several addresses on the same hosts have the same `shared`, which has an item for each host. */
  constructor(count = 3, { addressCount = 1, shared = [] as readonly SharedProbeState[] } = {}) {
    const member = (at: number) => new Member(at + 1, shared[at] ?? new SharedProbeState())
    this.members = [member(0), member(1), ...(count > 2 ? [member(2)] : [])]
    this.#addressCount = addressCount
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
    const record = { ...member.election.outcome, isReady: member.isReady }
    for (const other of this.members)
      if (other !== member && other.gossip === member.gossip) other.records.set(member, record)
  }

  #answers({ election, expiresAt }: Member): boolean {
    const { tenure } = election.outcome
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
    if (action === 'probe' || action === 'announce') member.sentAt.request.push(this.now)
    if (action === 'probe') {
      for (const other of near) other.arrived.isUsedByClient = true
      const answering = near.filter((other) => this.#answers(other))
      for (const other of answering) other.sentAt.reply.push(this.now)
      member.arrived.claimingMacs.push(
        ...answering.map(({ mac }) => mac),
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
      addressCount: this.#addressCount,
      isCutOff: connected.length === 0,
      rank: connected.filter(({ isBefore, isReady, tenure }) => isBefore && isReady && !tenure)
        .length,
    }
  }
}
