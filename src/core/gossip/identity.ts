/**
 * Makes sure that only this host uses its identity. A cloned machine has the disk of the original, including the key
 * that identifies the node. One of the two goes on. The other stays up without claims and connections.
 */

import { type Address, compareAddresses } from '../ip/address.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { ProbeAnswer } from '../liveness/watch.ts'
import { hopsText, type OwnRecord } from '../records/own-record.ts'
import type { Peers } from '../records/peers.ts'
import { type Body, type NodeRecord, recordLimits } from '../records/record.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Joining } from './joining.ts'
import type { Publisher } from './publisher.ts'

/** How often to look for the other host: before it is found, and afterwards. */
const soonMs = 1_000
const laterMs = 10_000
/** How many failed attempts prove that nobody is there. A restarting agent is back within seconds. */
const probesMin = { silent: 2, refused: 5, hung: 5, unknown: 1, displaced: 1 } as const
/** The same after the other host was found, because it may be rebooting. */
const probesAfterwards = 6
/** A copy keeps asking. One that has been silent for this long is gone. */
const metMs = 3 * laterMs
/** How many tenures a host must be the node at new addresses before it outranks a host at the old ones. */
const moveTenures = 10

export interface IdentityWorld {
  readonly own: OwnRecord
  readonly publisher: Publisher
  readonly joining: Joining
  readonly peers: Peers
}

export class Identity {
  readonly #context: Context
  readonly #world: IdentityWorld
  readonly #probeTimer: Timer
  readonly #copyTimer: Timer
  readonly #moveTimer: Timer
  /** This node's record from its last run, until the host's present address is known. */
  #former: NodeRecord | undefined
  /** The record of another host that may use this identity. */
  #rival: NodeRecord | undefined
  /** The host's last known addresses in this run. */
  #place: readonly Address[] = []
  #probes = 0
  /** True while this host leaves the identity to the other one. */
  isYielding = false
  /** Undefined until the transport has got the first effect. */
  #isOnline: boolean | undefined
  /** Copies of this node by address, and when each was last met. */
  readonly #copies = new Map<string, { readonly address: Address; readonly at: Millis }>()

  constructor(context: Context, world: IdentityWorld, former: NodeRecord | undefined) {
    this.#context = context
    this.#world = world
    this.#former = former?.nextHops.length ? former : undefined
    this.#probeTimer = context.timer('identity', () => this.#probeAgain())
    this.#copyTimer = context.timer('copies', () => this.#forgetCopies())
    this.#moveTimer = context.timer('move', () => this.#completeMove())
  }

  start(): void {
    if (!this.#former) this.#goOnline()
  }

  /** A host with new addresses may be a copy, so it stays silent until its old addresses have been checked. */
  located({ nextHops }: Uplink): void {
    const { own, joining } = this.#world
    const former = this.#former
    if (former && nextHops.length > 0) this.#former = undefined
    if (former && areApart(former.nextHops, nextHops)) {
      own.formerly = former.nextHops
      this.#probeFor(former)
    } else if (former) this.#goOnline()
    if (areApart(this.#place, nextHops)) this.#beginMove()
    if (nextHops.length > 0) this.#place = nextHops
    if (this.#isOnline) joining.discover(own.uplink)
  }

  /** Handles an entry about this node that it did not write and that supersedes its own. */
  handle(foreign: Body): void {
    const { own, publisher } = this.#world
    const { nextHops } = own.uplink
    if (foreign.kind === 'tombstone') {
      this.#succeed(foreign.ended.body)
      return publisher.refute(foreign, 'eviction')
    }
    if (areApart(foreign.nextHops, nextHops)) {
      // That host is a copy of this one, and gives way once it gets this node's record.
      if (this.#isCopyOf(foreign) === false) return publisher.refute(foreign, 'twin')
      return this.#probeFor(foreign)
    }
    // Two agents run on one host.
    if (!own.isOutbidBy(foreign)) {
      this.#succeed(foreign)
      return publisher.refute(foreign, 'older-self')
    }
    if (own.isYoungerThan(foreign)) this.#giveWay(foreign)
    else publisher.refute(foreign, 'twin')
  }

  /** Handles the result of a check of the other host's addresses. */
  probed({ type }: ProbeAnswer): void {
    const rival = this.#rival
    if (!rival) return
    const { own, publisher } = this.#world
    const isKnown = this.isYielding
    if (type === 'connected') {
      this.#probes = 0
      if (this.#isCopyOf(rival) ?? own.isYoungerThan(rival)) return this.#giveWay(rival)
      this.#goOn()
      for (const hop of rival.nextHops) this.met(hop)
      return publisher.refute(rival, 'twin')
    }
    this.#probes += 1
    const most = isKnown && type !== 'displaced' ? probesAfterwards : probesMin[type]
    if (this.#probes < most) return this.#probeTimer.dueIn(isKnown ? laterMs : soonMs)
    this.#goOn()
    this.#succeed(rival)
    if (rival.version.incarnation >= own.incarnation) publisher.refute(rival, 'older-self')
  }

  /** The time that a host spent alone does not count towards its move. */
  connected(): void {
    if (this.#world.peers.size === 1 && this.#moveTimer.isSet) this.#beginMove()
  }

  /** Called when the cluster has long known this host as the node. A host that is alone or stays out gains nothing. */
  #completeMove(): void {
    const { own, peers } = this.#world
    if (!this.#context.isReady || peers.size === 0) return this.#beginMove()
    own.formerly = []
    own.moves += 1
    this.#context.wake('record')
  }

  #probeAgain(): void {
    const { self: peer } = this.#context.config
    const { addresses = [] } = this.#rival ?? {}
    if (this.#rival) this.#context.emit({ type: 'probe-peer', peer, addresses })
  }

  met(address: Address): void {
    const { now, config } = this.#context
    if (this.isYielding) return
    const { text: at } = address
    this.#copies.set(at, { address, at: now })
    const facts = { name: config.name, at, here: this.#here, yielding: false }
    this.#context.report(`copy/${at}`, { code: 'duplicate-identity', ...facts })
    this.#copyTimer.dueIn(metMs)
    this.#publishCopies()
  }

  /** Forgets copies that no longer ask. */
  #forgetCopies(): void {
    const { now } = this.#context
    for (const [text, { at }] of this.#copies) {
      if (now - at < metMs) {
        this.#copyTimer.dueIn(at + metMs - now)
        continue
      }
      this.#copies.delete(text)
      this.#context.report(`copy/${text}`)
    }
    this.#publishCopies()
  }

  get #here(): string {
    return hopsText(this.#world.own.uplink.nextHops)
  }

  /** Publishes the addresses of the copies, so that other nodes know. */
  #publishCopies(): void {
    const { own } = this.#world
    const copies = [...this.#copies.values()].map(({ address }) => address).sort(compareAddresses)
    if (hopsText(copies) !== hopsText(own.copies)) this.#context.wake('record')
    own.copies = copies.slice(0, recordLimits.copies)
  }

  #beginMove(): void {
    const { now, config } = this.#context
    this.#moveTimer.dueAt(now + moveTenures * config.timing.tenureMs)
  }

  /** Takes the place of an absent host that outranks this one, as a fresh copy of it would. */
  #succeed({ moves = 0, nextHops }: NodeRecord): void {
    const { own } = this.#world
    if (moves <= own.moves) return
    own.moves = moves
    if (!areApart(nextHops, own.uplink.nextHops)) return
    own.formerly = nextHops
    this.#beginMove()
  }

  /** True if the other host has the better right to the identity. Undefined if that is unknown. */
  #isCopyOf(rival: NodeRecord): boolean | undefined {
    const { moves, formerly, uplink } = this.#world.own
    if (rival.moves !== undefined && rival.moves !== moves) return rival.moves > moves
    const wasThere = meet(formerly, rival.nextHops)
    const wasHere = meet(rival.formerly ?? [], uplink.nextHops)
    return wasThere === wasHere ? undefined : wasThere
  }

  #probeFor(rival: NodeRecord): void {
    const isNew = this.#rival === undefined
    this.#rival = rival
    this.#context.markUnmet('identity')
    if (!isNew) return
    this.#probes = 0
    this.#probeAgain()
  }

  #giveWay(rival: NodeRecord): void {
    const context = this.#context
    this.#rival = rival
    this.isYielding = true
    const at = hopsText(rival.nextHops)
    const facts = { name: context.config.name, at, here: this.#here, yielding: true }
    context.report('identity', { code: 'duplicate-identity', ...facts })
    context.markUnmet('identity')
    this.#probeTimer.dueIn(laterMs)
    context.wake('subnets')
    if (this.#isOnline === false) return
    this.#isOnline = false
    // This node's records will be outdated when it goes online again.
    context.markUnmet('cluster')
    context.emit({ type: 'go-online', isOnline: false })
    this.#world.joining.discover({ ifindex: 0, name: '', nextHops: [] })
  }

  #goOn(): void {
    this.#rival = undefined
    this.isYielding = false
    this.#context.report('identity')
    this.#context.markMet('identity')
    this.#context.wake('subnets')
    this.#goOnline()
    this.#world.joining.discover(this.#world.own.uplink)
  }

  #goOnline(): void {
    if (this.#isOnline) return
    this.#isOnline = true
    if (this.#world.own.formerly.length > 0) this.#beginMove()
    this.#context.emit({ type: 'go-online', isOnline: true })
    this.#world.joining.start()
  }
}

const meet = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.some(({ text }) => b.some((other) => other.text === text))

/** True if both places are known and differ. */
const areApart = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.length > 0 && b.length > 0 && !meet(a, b)
