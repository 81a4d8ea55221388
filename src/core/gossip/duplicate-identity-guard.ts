/**
 * Ensures that only one host uses this node's identity. A cloned machine has the original's disk, including the node's
 * key. One of the two hosts continues as the node. The other keeps running, but without claims or connections.
 */

import { type Address, compareAddresses } from '../ip/address.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { PeerProbeResult } from '../liveness/ring-failure-detector.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import { formatAddresses, type OwnRecord } from '../records/own-record.ts'
import { type NodeRecord, type RecordOrTombstone, recordLimits } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { ClusterJoiner } from './cluster-joiner.ts'
import type { RecordPublisher } from './record-publisher.ts'

/**
 * How often to probe a suspected clone: another host that may be using this node's identity. The slow interval applies
 * once this host has gone offline in favour of the clone.
 */
const fastProbeIntervalMs = 1_000
const slowProbeIntervalMs = 10_000
/**
 * For each kind of probe failure, how many failures show that no clone of this host is running. Counts above 1 give a
 * restarting agent time to answer.
 */
const suspectedCloneProbes = { silent: 2, refused: 5, hung: 5, unknown: 1, displaced: 1 } as const
/**
 * How many probes must fail before a confirmed clone counts as gone. A confirmed clone is another host that we have
 * seen running with this node's identity. It gets more probes than a suspected clone, because it may just be
 * rebooting.
 */
const confirmedCloneProbes = 6
/** A clone of this host counts as gone after this much silence. A running clone keeps probing us. */
const cloneTimeoutMs = 3 * slowProbeIntervalMs
/**
 * How long a host that starts with new IP addresses suspects that it is a clone, in multiples of `tenureMs` (ten
 * minutes in all, by default). During this time, the host gives up its identity if the original host answers at the
 * old addresses.
 */
const tenuresUntilMoved = 10

export interface DuplicateIdentityGuardDeps {
  readonly own: OwnRecord
  readonly publisher: RecordPublisher
  readonly joiner: ClusterJoiner
  readonly peers: ConnectedPeers
}

export class DuplicateIdentityGuard {
  readonly #context: AgentContext
  readonly #deps: DuplicateIdentityGuardDeps
  readonly #probeTimer: Timer
  readonly #cloneExpiryTimer: Timer
  readonly #moveTimer: Timer
  /**
   * This node's record from its previous run, used to detect a change of address. Cleared once the host's current
   * addresses are known.
   */
  #previousRunRecord: NodeRecord | undefined
  /** The node record of another host that may be using this node's identity. */
  #rival: NodeRecord | undefined
  /** This host's most recently known IP addresses. They are not kept across restarts of the agent. */
  #lastAddresses: readonly Address[] = []
  #failedProbes = 0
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
    previousRunRecord: NodeRecord | undefined,
  ) {
    this.#context = context
    this.#deps = deps
    this.#previousRunRecord = previousRunRecord?.nextHops.length ? previousRunRecord : undefined
    this.#probeTimer = context.createTimer('identity', () => this.#probeRival())
    this.#cloneExpiryTimer = context.createTimer('copies', () => this.#forgetClones())
    this.#moveTimer = context.createTimer('move', () => this.#completeMove())
  }

  start(): void {
    if (!this.#previousRunRecord) this.#goOnline()
  }

  /**
   * Checks whether this host may be a cloned machine, once its addresses are known. A host that has none of its
   * previous run's addresses stays offline until it has probed the old addresses for the original machine.
   */
  handleUplinkLocated({ nextHops }: Uplink): void {
    const { own, joiner } = this.#deps
    const former = this.#previousRunRecord
    if (former && nextHops.length > 0) this.#previousRunRecord = undefined
    if (former && areDisjoint(former.nextHops, nextHops)) {
      own.previousAddresses = former.nextHops
      this.#startProbingRival(former)
    } else if (former) this.#goOnline()
    if (areDisjoint(this.#lastAddresses, nextHops)) this.#restartMoveTimer()
    if (nextHops.length > 0) this.#lastAddresses = nextHops
    if (this.#isOnline) joiner.updateDiscovery(own.uplink)
  }

  /**
   * Handles a record or tombstone that has this node's id but was not written by this process. `foreign` is newer than
   * this node's current record.
   */
  handleForeignEntry(foreign: RecordOrTombstone): void {
    const { own, publisher } = this.#deps
    const { nextHops } = own.uplink
    if (foreign.kind === 'tombstone') {
      this.#takeOverFrom(foreign.ended.body)
      return publisher.refute(foreign, 'eviction')
    }
    if (areDisjoint(foreign.nextHops, nextHops)) {
      // Another host is using this node's id. If we know that we are the original, publish a newer record to make it
      // stop.
      if (this.#isCloneOf(foreign) === false) return publisher.refute(foreign, 'twin')
      return this.#startProbingRival(foreign)
    }
    // The record has this host's addresses, so it comes from an earlier run or from a second agent on this host.
    if (!own.isOverriddenBy(foreign)) {
      this.#takeOverFrom(foreign)
      return publisher.refute(foreign, 'older-self')
    }
    if (own.startedLaterThan(foreign)) this.#yieldIdentity(foreign)
    else publisher.refute(foreign, 'twin')
  }

  /** Handles the result of probing another host that may be using this node's identity. */
  handleProbeResult({ type }: PeerProbeResult): void {
    const rival = this.#rival
    if (!rival) return
    const { own, publisher } = this.#deps
    const isCloneConfirmed = this.isYielding
    if (type === 'connected') {
      this.#failedProbes = 0
      if (this.#isCloneOf(rival) ?? own.startedLaterThan(rival)) return this.#yieldIdentity(rival)
      this.#resumeIdentity()
      for (const hop of rival.nextHops) this.handleCloneSeen(hop)
      return publisher.refute(rival, 'twin')
    }
    this.#failedProbes += 1
    const failedProbesMax =
      isCloneConfirmed && type !== 'displaced' ? confirmedCloneProbes : suspectedCloneProbes[type]
    if (this.#failedProbes < failedProbesMax)
      return this.#probeTimer.dueIn(isCloneConfirmed ? slowProbeIntervalMs : fastProbeIntervalMs)
    this.#resumeIdentity()
    this.#takeOverFrom(rival)
    if (rival.version.incarnation >= own.incarnation) publisher.refute(rival, 'older-self')
  }

  /**
   * Restarts `#moveTimer` when the first peer connects. The timer gives peers time to learn this host's new IP
   * address, which they could not do while disconnected.
   */
  handleConnect(): void {
    if (this.#deps.peers.size === 1 && this.#moveTimer.isSet) this.#restartMoveTimer()
  }

  /**
   * Forgets this host's previous IP addresses, now that peers have had time to learn the new addresses. If the host
   * has no peers or is not ready, restarts the timer instead.
   */
  #completeMove(): void {
    const { own, peers } = this.#deps
    if (!this.#context.isReady || peers.size === 0) return this.#restartMoveTimer()
    own.previousAddresses = []
    own.addressChangeCount += 1
    this.#context.wake('record')
  }

  #probeRival(): void {
    const { self: peer } = this.#context.config
    const { addresses = [] } = this.#rival ?? {}
    if (this.#rival) this.#context.emit({ type: 'probe-peer', peer, addresses })
  }

  handleCloneSeen(address: Address): void {
    const { now, config } = this.#context
    if (this.isYielding) return
    const { text: at } = address
    this.#clones.set(at, { address, at: now })
    const facts = { name: config.name, at, here: this.#ownAddressesText, yielding: false }
    this.#context.reportProblems(`copy/${at}`, { code: 'duplicate-identity', ...facts })
    this.#cloneExpiryTimer.dueIn(cloneTimeoutMs)
    this.#publishClones()
  }

  /**
   * Forgets each clone (another host with this node's identity) that has not probed this host for `cloneTimeoutMs`.
   */
  #forgetClones(): void {
    const { now } = this.#context
    for (const [text, { at }] of this.#clones) {
      if (now - at < cloneTimeoutMs) {
        this.#cloneExpiryTimer.dueIn(at + cloneTimeoutMs - now)
        continue
      }
      this.#clones.delete(text)
      this.#context.reportProblems(`copy/${text}`)
    }
    this.#publishClones()
  }

  get #ownAddressesText(): string {
    return formatAddresses(this.#deps.own.uplink.nextHops)
  }

  /**
   * Publishes the addresses of clones (other hosts that use this node's id) in this node's record, so that the cluster
   * knows that the id is duplicated.
   */
  #publishClones(): void {
    const { own } = this.#deps
    const copies = [...this.#clones.values()]
      .map(({ address }) => address)
      .sort(compareAddresses)
      .slice(0, recordLimits.copies)
    if (formatAddresses(copies) !== formatAddresses(own.cloneAddresses))
      this.#context.wake('record')
    own.cloneAddresses = copies
  }

  #restartMoveTimer(): void {
    const { now, config } = this.#context
    this.#moveTimer.dueAt(now + tenuresUntilMoved * config.timing.tenureMs)
  }

  /**
   * Takes over the node's identity from a clone that has disappeared. Also inherits the clone's `addressChangeCount`,
   * because a conflict between clones goes to the host with the highest count.
   */
  #takeOverFrom({ moves: addressChangeCount = 0, nextHops }: NodeRecord): void {
    const { own } = this.#deps
    if (addressChangeCount <= own.addressChangeCount) return
    own.addressChangeCount = addressChangeCount
    if (!areDisjoint(nextHops, own.uplink.nextHops)) return
    own.previousAddresses = nextHops
    this.#restartMoveTimer()
  }

  /**
   * Decides which of two hosts with the same identity is the clone. Returns true for this host, false for `rival`, and
   * undefined if that is unknown.
   */
  #isCloneOf(rival: NodeRecord): boolean | undefined {
    const { addressChangeCount, previousAddresses, uplink } = this.#deps.own
    if (rival.moves !== undefined && rival.moves !== addressChangeCount)
      return rival.moves > addressChangeCount
    const wasThere = shareAddress(previousAddresses, rival.nextHops)
    const wasHere = shareAddress(rival.formerly ?? [], uplink.nextHops)
    return wasThere === wasHere ? undefined : wasThere
  }

  #startProbingRival(rival: NodeRecord): void {
    const isNew = this.#rival === undefined
    this.#rival = rival
    this.#context.markUnmet('identity')
    if (!isNew) return
    this.#failedProbes = 0
    this.#probeRival()
  }

  #yieldIdentity(rival: NodeRecord): void {
    const context = this.#context
    this.#rival = rival
    this.isYielding = true
    const at = formatAddresses(rival.nextHops)
    const facts = { name: context.config.name, at, here: this.#ownAddressesText, yielding: true }
    context.reportProblems('identity', { code: 'duplicate-identity', ...facts })
    context.markUnmet('identity')
    this.#probeTimer.dueIn(slowProbeIntervalMs)
    context.wake('subnets')
    if (this.#isOnline === false) return
    this.#isOnline = false
    // Mark the node as out of sync, because it misses updates while it is offline.
    context.markUnmet('cluster')
    context.emit({ type: 'go-online', isOnline: false })
    this.#deps.joiner.updateDiscovery({ ifindex: 0, name: '', nextHops: [] })
  }

  #resumeIdentity(): void {
    this.#rival = undefined
    this.isYielding = false
    this.#context.reportProblems('identity')
    this.#context.markMet('identity')
    this.#context.wake('subnets')
    this.#goOnline()
    this.#deps.joiner.updateDiscovery(this.#deps.own.uplink)
  }

  #goOnline(): void {
    if (this.#isOnline) return
    this.#isOnline = true
    if (this.#deps.own.previousAddresses.length > 0) this.#restartMoveTimer()
    this.#context.emit({ type: 'go-online', isOnline: true })
    this.#deps.joiner.start()
  }
}

const shareAddress = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.some(({ text }) => b.some((other) => other.text === text))

/** True if both address lists are non-empty and have no address in common. */
const areDisjoint = (a: readonly Address[], b: readonly Address[]): boolean =>
  a.length > 0 && b.length > 0 && !shareAddress(a, b)
