/**
 * Ensures that only one host uses this node's identity. A cloned machine has the original's disk, including the node's
 * key. One of the two hosts continues as the node. The other keeps running, but without claims or connections.
 */

import { type Address, compareAddresses } from '../ip/address.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { PeerProbeResult } from '../liveness/watch.ts'
import { formatAddresses, type OwnRecord } from '../records/own-record.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import { type NodeRecord, type RecordOrTombstone, recordLimits } from '../records/record.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { ClusterJoiner } from './joining.ts'
import type { RecordPublisher } from './publisher.ts'

/**
 * How often to probe a suspected clone: another host that may be using this node's identity. The interval starts at
 * `soonMs`, and becomes `laterMs` once this host has yielded to the clone and gone offline.
 */
const soonMs = 1_000
const laterMs = 10_000
/**
 * This host probes any suspected clone (another host with this node's identity). It concludes that the clone is absent
 * after this many failed probes, depending on how they fail. Repeating the probe gives a clone whose agent is
 * restarting a few seconds to answer.
 */
const probesMin = { silent: 2, refused: 5, hung: 5, unknown: 1, displaced: 1 } as const
/**
 * How many probes must fail before a confirmed clone (another host seen running with this node's identity) counts as
 * absent. This is higher than `probesMin`, because the clone may just be rebooting.
 */
const probesAfterwards = 6
/**
 * A clone (another host with this node's identity) keeps probing this host for as long as it runs. After this long
 * without hearing from the clone, it counts as gone.
 */
const cloneTimeoutMs = 3 * laterMs
/**
 * A host that appears at new IP addresses may have moved, or may be a clone of the original machine. It counts as
 * having moved after this many `tenureMs` periods (a minute each by default). Until then, it gives up the node's
 * identity if the original turns up at the old addresses.
 */
const moveTenures = 10

export interface DuplicateIdentityGuardDeps {
  readonly own: OwnRecord
  readonly publisher: RecordPublisher
  readonly joining: ClusterJoiner
  readonly peers: ConnectedPeers
}

export class DuplicateIdentityGuard {
  readonly #context: AgentContext
  readonly #deps: DuplicateIdentityGuardDeps
  readonly #probeTimer: Timer
  readonly #copyTimer: Timer
  readonly #moveTimer: Timer
  /**
   * This node's record from its previous run, used to detect a change of address. Cleared once the host's current
   * addresses are known.
   */
  #former: NodeRecord | undefined
  /** The node record of another host that may be using this node's identity. */
  #rival: NodeRecord | undefined
  /** This host's most recently known IP addresses. They are not kept across restarts of the agent. */
  #lastAddresses: readonly Address[] = []
  #probes = 0
  /** True while this host stays offline because another host has the same identity. */
  isYielding = false
  /**
   * Whether the transport was last told to allow connections to other nodes. Undefined until the first `go-online`
   * effect is emitted.
   */
  #isOnline: boolean | undefined
  /** Other hosts that use this node's identity, keyed by address. `at` is when each was last seen. */
  readonly #clones = new Map<string, { readonly address: Address; readonly at: Millis }>()

  constructor(
    context: AgentContext,
    deps: DuplicateIdentityGuardDeps,
    former: NodeRecord | undefined,
  ) {
    this.#context = context
    this.#deps = deps
    this.#former = former?.nextHops.length ? former : undefined
    this.#probeTimer = context.timer('identity', () => this.#probeAgain())
    this.#copyTimer = context.timer('copies', () => this.#forgetClones())
    this.#moveTimer = context.timer('move', () => this.#completeMove())
  }

  start(): void {
    if (!this.#former) this.#goOnline()
  }

  /**
   * Called when this host's addresses are known. If they all differ from the previous run's, this host may be a cloned
   * machine. It then stays offline until it has checked whether the original is running at the old addresses.
   */
  located({ nextHops }: Uplink): void {
    const { own, joining } = this.#deps
    const former = this.#former
    if (former && nextHops.length > 0) this.#former = undefined
    if (former && areDisjoint(former.nextHops, nextHops)) {
      own.formerly = former.nextHops
      this.#probeFor(former)
    } else if (former) this.#goOnline()
    if (areDisjoint(this.#lastAddresses, nextHops)) this.#beginMove()
    if (nextHops.length > 0) this.#lastAddresses = nextHops
    if (this.#isOnline) joining.discover(own.uplink)
  }

  /**
   * Handles a record or tombstone that has this node's id but was not written by this process. `foreign` is newer than
   * this node's current record.
   */
  handle(foreign: RecordOrTombstone): void {
    const { own, publisher } = this.#deps
    const { nextHops } = own.uplink
    if (foreign.kind === 'tombstone') {
      this.#takeOverFrom(foreign.ended.body)
      return publisher.refute(foreign, 'eviction')
    }
    if (areDisjoint(foreign.nextHops, nextHops)) {
      // Another host is using this node's id. If that host is the clone and we are the original, publish a newer
      // record. The clone stops using the id when it receives our record.
      if (this.#isCloneOf(foreign) === false) return publisher.refute(foreign, 'twin')
      return this.#probeFor(foreign)
    }
    // The record has this host's addresses, so it comes from an earlier run or from a second agent on this host.
    if (!own.isOutbidBy(foreign)) {
      this.#takeOverFrom(foreign)
      return publisher.refute(foreign, 'older-self')
    }
    if (own.isYoungerThan(foreign)) this.#giveWay(foreign)
    else publisher.refute(foreign, 'twin')
  }

  /** Handles the result of probing another host that may be using this node's identity. */
  probed({ type }: PeerProbeResult): void {
    const rival = this.#rival
    if (!rival) return
    const { own, publisher } = this.#deps
    const isKnown = this.isYielding
    if (type === 'connected') {
      this.#probes = 0
      if (this.#isCloneOf(rival) ?? own.isYoungerThan(rival)) return this.#giveWay(rival)
      this.#goOn()
      for (const hop of rival.nextHops) this.met(hop)
      return publisher.refute(rival, 'twin')
    }
    this.#probes += 1
    const most = isKnown && type !== 'displaced' ? probesAfterwards : probesMin[type]
    if (this.#probes < most) return this.#probeTimer.dueIn(isKnown ? laterMs : soonMs)
    this.#goOn()
    this.#takeOverFrom(rival)
    if (rival.version.incarnation >= own.incarnation) publisher.refute(rival, 'older-self')
  }

  /**
   * Called when a peer connects. After an IP address change, this host remembers its old addresses until peers have
   * had time to see the new ones (`#moveTimer`). Time without peers does not count, so the timer restarts when the
   * first peer connects.
   */
  connected(): void {
    if (this.#deps.peers.size === 1 && this.#moveTimer.isSet) this.#beginMove()
  }

  /**
   * Forgets this host's previous IP addresses, once the cluster has seen it at its new ones for long enough. If the
   * host has no peers or is not ready, the wait restarts instead.
   */
  #completeMove(): void {
    const { own, peers } = this.#deps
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
    this.#clones.set(at, { address, at: now })
    const facts = { name: config.name, at, here: this.#here, yielding: false }
    this.#context.report(`copy/${at}`, { code: 'duplicate-identity', ...facts })
    this.#copyTimer.dueIn(cloneTimeoutMs)
    this.#publishClones()
  }

  /**
   * Forgets each clone (another host with this node's identity) that has not probed this host for `cloneTimeoutMs`.
   */
  #forgetClones(): void {
    const { now } = this.#context
    for (const [text, { at }] of this.#clones) {
      if (now - at < cloneTimeoutMs) {
        this.#copyTimer.dueIn(at + cloneTimeoutMs - now)
        continue
      }
      this.#clones.delete(text)
      this.#context.report(`copy/${text}`)
    }
    this.#publishClones()
  }

  get #here(): string {
    return formatAddresses(this.#deps.own.uplink.nextHops)
  }

  /**
   * Publishes the addresses of clones (other hosts that use this node's id) in this node's record, so that the cluster
   * knows that the id is duplicated.
   */
  #publishClones(): void {
    const { own } = this.#deps
    const copies = [...this.#clones.values()].map(({ address }) => address).sort(compareAddresses)
    if (formatAddresses(copies) !== formatAddresses(own.copies)) this.#context.wake('record')
    own.copies = copies.slice(0, recordLimits.copies)
  }

  #beginMove(): void {
    const { now, config } = this.#context
    this.#moveTimer.dueAt(now + moveTenures * config.timing.tenureMs)
  }

  /**
   * Called when another host that used this node's identity has disappeared, and this host takes over. Raises our
   * `moves` (the node's count of address changes) to that host's count. With a lower count, this host would look like
   * an outdated clone.
   */
  #takeOverFrom({ moves = 0, nextHops }: NodeRecord): void {
    const { own } = this.#deps
    if (moves <= own.moves) return
    own.moves = moves
    if (!areDisjoint(nextHops, own.uplink.nextHops)) return
    own.formerly = nextHops
    this.#beginMove()
  }

  /**
   * Decides which of two hosts with the same identity is the clone. Returns true for this host, false for `rival`, and
   * undefined if that is unknown.
   */
  #isCloneOf(rival: NodeRecord): boolean | undefined {
    const { moves, formerly, uplink } = this.#deps.own
    if (rival.moves !== undefined && rival.moves !== moves) return rival.moves > moves
    const wasThere = shareAddress(formerly, rival.nextHops)
    const wasHere = shareAddress(rival.formerly ?? [], uplink.nextHops)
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
    const at = formatAddresses(rival.nextHops)
    const facts = { name: context.config.name, at, here: this.#here, yielding: true }
    context.report('identity', { code: 'duplicate-identity', ...facts })
    context.markUnmet('identity')
    this.#probeTimer.dueIn(laterMs)
    context.wake('subnets')
    if (this.#isOnline === false) return
    this.#isOnline = false
    // Mark the node as out of sync, because it misses updates while it is offline.
    context.markUnmet('cluster')
    context.emit({ type: 'go-online', isOnline: false })
    this.#deps.joining.discover({ ifindex: 0, name: '', nextHops: [] })
  }

  #goOn(): void {
    this.#rival = undefined
    this.isYielding = false
    this.#context.report('identity')
    this.#context.markMet('identity')
    this.#context.wake('subnets')
    this.#goOnline()
    this.#deps.joining.discover(this.#deps.own.uplink)
  }

  #goOnline(): void {
    if (this.#isOnline) return
    this.#isOnline = true
    if (this.#deps.own.formerly.length > 0) this.#beginMove()
    this.#context.emit({ type: 'go-online', isOnline: true })
    this.#deps.joining.start()
  }
}

const shareAddress = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.some(({ text }) => b.some((other) => other.text === text))

/** True if both address lists are non-empty and have no address in common. */
const areDisjoint = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.length > 0 && b.length > 0 && !shareAddress(a, b)
