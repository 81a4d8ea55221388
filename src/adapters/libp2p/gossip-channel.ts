/**
 * Sends and receives entries (signed node records and tombstones) over gossipsub. The publisher sends an entry to all
 * its peers. A receiver forwards it only after its own core has validated it.
 */

import { hash } from 'node:crypto'
import {
  type GossipSub,
  gossipsub,
  multicodec,
  TopicValidatorResult,
} from '@chainsafe/libp2p-gossipsub'
import type { Connection } from '@libp2p/interface'
import { type NodeId, recordLimits, type SignedEntry } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { GossipVerdict } from '../../core/vocabulary/effect.ts'
import type { Clock } from '../../ports/clock.ts'
import { addToMessageCounts, type TrafficCounters } from '../../ports/traffic.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import { decodeAndVerifyEntry } from '../../wire/codec.ts'
import type {
  RateLimitOnSignatureChecks,
  VerifiedEntryCache,
} from '../../wire/verified-entry-cache.ts'
import type { InboundMessageQueue } from './inbound-message-queue.ts'
import { enableConcurrentStreamOpening } from './internals/gossip-streams.ts'

/** The gossipsub protocol id that all agents of this version support. */
export const gossipProtocol = multicodec

export const createGossipsubFactory =
  (topic: string) =>
  (components: Parameters<ReturnType<typeof gossipsub>>[0]): GossipSub => {
    const router = configureGossipsub(topic)(components)
    enableConcurrentStreamOpening(router)
    return router
  }

/** Configures gossipsub. Several default limits are overridden, because they could stop gossip in the whole cluster. */
const configureGossipsub = (topic: string) =>
  gossipsub({
    // Disable gossipsub's signatures, because entries are already signed by their authors. This saves a third of a
    // message's cost.
    //
    // An unsigned message's id is the hash of its content, so an identical message within two minutes (`seenTTL`) is
    // dropped as a duplicate.
    globalSignaturePolicy: 'StrictNoSign',
    msgIdFn: ({ data }) => hash('sha256', data, 'buffer').subarray(0, 20),
    ignoreDuplicatePublishError: true,
    // Publishing without any peers is not an error. Other nodes get the message later, through anti-entropy.
    allowPublishToZeroTopicPeers: true,
    // Publish to every connected peer. In a cluster of up to 32 nodes, that reaches all nodes in one hop.
    floodPublish: true,
    // Encodes each message once for all peers.
    batchPublish: true,
    fallbackToFloodsub: false,
    // `D` is the number of peers to which a node forwards each message (gossipsub's mesh degree). Raising `D` by one
    // costs every node another copy of each message.
    D: 4,
    Dlo: 3,
    Dhi: 5,
    Dout: 1,
    Dscore: 2,
    Dlazy: 3,
    // A long interval is enough, because peers join the mesh as soon as they subscribe. gossipsub's heartbeat only
    // repairs the mesh and offers missed messages, which anti-entropy delivers anyway.
    heartbeatInterval: 2_000,
    allowedTopics: [topic],
    // Size limit for one gossipsub RPC (a batch of messages). A batch for a lagging peer may hold hundreds of
    // messages. If a peer exceeds the limit, gossipsub drops the peer and `PeerLinks` closes the connection. The size
    // of each message is limited separately, in `decodeAndVerifyEntry`.
    maxInboundDataLength: 4 * 2 ** 20,
    // If a peer reads so slowly that this buffer fills up, it loses its gossip stream and `PeerLinks` closes the
    // connection.
    maxOutboundBufferSize: 8 * 2 ** 20,
    maxInboundStreams: 4,
    maxOutboundStreams: 4,
    decodeRpcLimits: {
      maxSubscriptions: 16,
      maxMessages: 512,
      maxIhaveMessageIDs: 5_000,
      maxIwantMessageIDs: 512,
      maxIdontwantMessageIDs: 512,
      maxControlMessages: 64,
      maxPeerInfos: 16,
    },
    doPX: false,
    tagMeshPeers: false,
    scoreParams: {
      // Do not penalize nodes that share an IP address, as Pods, test hosts and hosts behind NAT do. With the default
      // weight, 13 such nodes would block each other.
      IPColocationFactorWeight: 0,
      // Do not penalize a peer for advertising messages and then not delivering them. Overloaded hosts do that, and a
      // penalty would make matters worse.
      behaviourPenaltyWeight: 0,
      // Give every peer a positive base score, so that a few rejected messages do no harm. Such rejections can happen
      // between different agent versions.
      appSpecificScore: () => 1,
      appSpecificWeight: 10,
      retainScore: 60_000,
      // Only rejected messages lower a peer's score. The penalty is the square of the peer's rejection count, and the
      // count halves every second. At four rejections per second, the peer is removed from the mesh. At ten, it is
      // blocked for a few seconds.
      topics: {
        [topic]: {
          topicWeight: 1,
          timeInMeshWeight: 0,
          timeInMeshQuantum: 1_000,
          timeInMeshCap: 1,
          firstMessageDeliveriesWeight: 0,
          firstMessageDeliveriesDecay: 0.5,
          firstMessageDeliveriesCap: 1,
          meshMessageDeliveriesWeight: 0,
          meshMessageDeliveriesDecay: 0.5,
          meshMessageDeliveriesCap: 1,
          meshMessageDeliveriesThreshold: 1,
          meshMessageDeliveriesWindow: 10,
          meshMessageDeliveriesActivation: 1_000,
          meshFailurePenaltyWeight: 0,
          meshFailurePenaltyDecay: 0.5,
          invalidMessageDeliveriesWeight: -1,
          invalidMessageDeliveriesDecay: 0.5,
        },
      },
    },
    // Disable peer exchange by requiring a score that no peer can reach. Peer addresses must come only from signed
    // records.
    scoreThresholds: { acceptPXThreshold: 1_000, opportunisticGraftThreshold: 0 },
  })

export interface GossipDeps {
  readonly clock: Clock
  readonly topic: string
  readonly inbox: InboundMessageQueue
  readonly verified: VerifiedEntryCache
  readonly deliver: (event: TransportEvent) => void
  readonly confirmMember: (peer: NodeId) => boolean
  readonly rateLimiterFor: (peer: NodeId) => RateLimitOnSignatureChecks | undefined
  readonly traffic: TrafficCounters
}

interface PendingValidation {
  readonly settle: (verdict: GossipVerdict) => void
  readonly since: Millis
}

/**
 * The maximum number of messages that wait for validation by the core. Further messages are ignored, and anti-entropy
 * delivers them later.
 */
const pendingMax = 1_024
const validationTimeoutMs = 10_000

const resultByVerdict: Record<GossipVerdict, TopicValidatorResult> = {
  accept: TopicValidatorResult.Accept,
  ignore: TopicValidatorResult.Ignore,
  reject: TopicValidatorResult.Reject,
}

export class GossipChannel {
  readonly #router: GossipSub
  readonly #deps: GossipDeps
  /** Messages awaiting validation, in order of arrival. */
  readonly #pending = new Map<number, PendingValidation>()
  #lastId = 0

  constructor(router: GossipSub, deps: GossipDeps) {
    this.#router = router
    this.#deps = deps
    router.topicValidators.set(deps.topic, (peer, message) =>
      this.#awaitVerdict(peer.toString() as NodeId, message.data),
    )
  }

  start(): void {
    this.#router.subscribe(this.#deps.topic)
  }

  stop(): void {
    for (const { settle } of this.#pending.values()) settle('ignore')
    this.#pending.clear()
  }

  publish(entry: SignedEntry): void {
    if (entry.envelope.length > recordLimits.envelopeBytes) return
    const { sent } = this.#deps.traffic.gossip
    this.#router.publish(this.#deps.topic, entry.envelope).then(
      ({ recipients }) => {
        addToMessageCounts(sent, recipients.length * entry.envelope.length, recipients.length)
      },
      // Ignore a failure to publish. Peers that missed the entry will get it through anti-entropy.
      () => undefined,
    )
  }

  reportVerdict(id: number, verdict: GossipVerdict): void {
    const pending = this.#pending.get(id)
    this.#pending.delete(id)
    pending?.settle(verdict)
  }

  reaches(peer: NodeId, connections: Iterable<Connection>): boolean {
    const directions = new Set<string>()
    for (const { streams } of connections) {
      for (const { protocol, direction } of streams) {
        if (protocol.startsWith('/meshsub/')) directions.add(direction)
      }
    }
    const subscribers = this.#router.getSubscribers(this.#deps.topic)
    return directions.size === 2 && subscribers.some((id) => id.toString() === peer)
  }

  async #awaitVerdict(from: NodeId, data: Uint8Array): Promise<TopicValidatorResult> {
    const { gossip, verdicts } = this.#deps.traffic
    addToMessageCounts(gossip.received, data.length)
    const verdict = await new Promise<GossipVerdict>((settle) =>
      this.#deps.inbox.pushGossip(from, data.length, () => this.#validate(from, data, settle)),
    )
    verdicts[verdict] += 1
    return resultByVerdict[verdict]
  }

  #validate(from: NodeId, data: Uint8Array, settle: PendingValidation['settle']): void {
    this.#expire()
    const decoded = decodeAndVerifyEntry(data, this.#deps.verified, this.#deps.rateLimiterFor(from))
    if (!decoded.ok) {
      return settle(
        decoded.code === 'unsupported' || decoded.code === 'overdrawn' ? 'ignore' : 'reject',
      )
    }
    if (this.#pending.size >= pendingMax || !this.#deps.confirmMember(from)) return settle('ignore')
    this.#lastId += 1
    const id = this.#lastId
    this.#pending.set(id, { settle, since: this.#deps.clock.now() })
    this.#deps.deliver({ type: 'gossip-received', id, from, entry: decoded.value })
  }

  #expire(): void {
    const now = this.#deps.clock.now()
    for (const [id, { since }] of this.#pending) {
      if (now - since < validationTimeoutMs) return
      this.reportVerdict(id, 'ignore')
    }
  }
}
