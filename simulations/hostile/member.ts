/** A hostile cluster member. It speaks the agents' protocol, but can send arbitrary messages. */

import { randomBytes } from 'node:crypto'
import type { Connection, Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { multiaddr } from '@multiformats/multiaddr'
import { decodeHeartbeat, encodeHeartbeat } from '../../src/adapters/libp2p/heartbeat-frame.ts'
import {
  createLibp2pNode,
  type Libp2pNode,
  startLibp2pNode,
} from '../../src/adapters/libp2p/node.ts'
import { readFrames } from '../../src/adapters/libp2p/read-frames.ts'
import type { NodeId, NodeRecord, SignedEntry } from '../../src/core/records/record.ts'
import { supersedes } from '../../src/core/records/record-map.ts'
import { syncLimits } from '../../src/core/vocabulary/sync-message.ts'
import { decodeSyncMessage, encodeSyncMessage } from '../../src/wire/codec.ts'
import { parseJoinToken, signCertificateWithJoinToken } from '../../src/wire/credential.ts'
import { type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'
import { poll, until } from '../lab/poll.ts'
import { type AttackerConfig, victimReachedMessage } from './attacker-config.ts'

type FramedStream = ReturnType<typeof lpStream>

const timeoutMs = 10_000

/** Creates a certificate from the join token, if there is one. */
export function credentialsFromJoinToken({ token }: AttackerConfig, { id }: KeyPair) {
  const grant = token ? parseJoinToken(token) : undefined
  if (!grant) return undefined
  const name = 'member'
  return { node: id, name, certificate: signCertificateWithJoinToken(grant, id, name) }
}

export const randomKeyPair = (): KeyPair => keyPairFromSeed(randomBytes(32))

/** Ignores the errors of a victim that disconnects or stalls, which are valid defences. Rethrows all others. */
export function ignoreDefence(error: unknown): void {
  // libp2p rejects a wait with the event of a stream that closes.
  if (error instanceof Event && error.type === 'close') return
  const ofDefence =
    /^(Abort|Connection|Muxer|Stream|Timeout|UnexpectedEOF)\w*Error|ECONNRESET|EPIPE|NoPeersSubscribed/
  if (!ofDefence.test(`${error}`)) throw error
}

export class HostileMember {
  readonly keys: KeyPair
  readonly node: Libp2pNode
  readonly config: AttackerConfig
  readonly connections: Connection[] = []
  /** Each node's latest record or tombstone, as received from the victims in sync exchanges. */
  readonly received = new Map<NodeId, SignedEntry>()
  readonly #incomingStreams = new Map<Connection, Stream>()
  readonly #answered = new Set<Connection>()
  readonly #outgoingStreams = new Map<Connection, Promise<FramedStream>>()

  private constructor(keys: KeyPair, node: Libp2pNode, config: AttackerConfig) {
    this.keys = keys
    this.node = node
    this.config = config
  }

  static async start(
    config: AttackerConfig,
    keys: KeyPair = randomKeyPair(),
  ): Promise<HostileMember> {
    const membership = credentialsFromJoinToken(config, keys)
    const credentials =
      config.token === undefined
        ? {}
        : {
            credentials: {
              required: true,
              ownCertificate: () => membership?.certificate,
              refusalReason: () => undefined,
            },
          }
    const options = {
      ...credentials,
      keys,
      clusterKeys: () =>
        config.clusterKey === undefined ? [] : [Buffer.from(config.clusterKey, 'hex')],
      listen: [],
      port: 0,
      topic: gossipTopicOf(config),
      gater: {},
      handshakes: {
        onTcpConnected: () => undefined,
        onKeyRefused: () => undefined,
        onKeyChosen: () => undefined,
      },
      refused: () => undefined,
      selfMet: () => undefined,
    }
    const node = await createLibp2pNode(options)
    const member = new HostileMember(keys, node, config)
    await node.handle(syncProtocolIdOf(config), (stream, connection) =>
      member.#handleSyncStream(stream, connection),
    )
    await startLibp2pNode(node, options)
    node.services.gossip.subscribe(gossipTopicOf(config))
    return member
  }

  /** Opens a new connection to the victim, even if one exists. */
  async connect(victim: string): Promise<Connection> {
    const address = multiaddr(`/ip4/${victim}/tcp/${this.config.port}`)
    const signal = AbortSignal.timeout(timeoutMs)
    const connection = await this.node.dial(address, { signal, force: true })
    this.connections.push(connection)
    return connection
  }

  /** Connects, and reports the victim as reached if it answers an honest request. */
  async reach(victim: string): Promise<Connection> {
    const connection = await this.connect(victim)
    await this.#fetchBucket(connection, 0)
    console.log(victimReachedMessage(victim))
    return connection
  }

  openSyncStream(connection: Connection): Promise<Stream> {
    return connection.newStream(syncProtocolIdOf(this.config), {
      signal: AbortSignal.timeout(timeoutMs),
    })
  }

  /** Sends arbitrary bytes as one frame on the stream that agents use to synchronise their state. */
  async send(connection: Connection, frame: Uint8Array): Promise<void> {
    let out = this.#outgoingStreams.get(connection)
    if (!out) {
      out = this.openSyncStream(connection).then((stream) => lpStream(stream))
      this.#outgoingStreams.set(connection, out)
    }
    await (await out).write(frame, { signal: AbortSignal.timeout(timeoutMs) })
  }

  /** Sends records and tombstones as sync `delta` messages that the victim has not asked for. */
  async sendEntries(
    connection: Connection,
    entries: Iterable<SignedEntry>,
    remainMs = 3_600_000,
  ): Promise<void> {
    let part: SignedEntry[] = []
    let bytes = 0
    const flush = async () => {
      const carried = part.map((entry) => ({
        entry,
        remainMs: entry.body.kind === 'record' ? Number.POSITIVE_INFINITY : remainMs,
      }))
      await this.send(
        connection,
        encodeSyncMessage({ type: 'delta', carried, want: [], last: true }),
      )
      part = []
      bytes = 0
    }
    for (const entry of entries) {
      const weight = entry.envelope.length + 32
      if (bytes + weight > syncLimits.targetBytes || part.length >= syncLimits.stamps) await flush()
      part.push(entry)
      bytes += weight
    }
    if (part.length > 0) await flush()
  }

  /** Publishes to all connected peers by gossip. */
  async publish(bytes: Uint8Array): Promise<void> {
    await this.#waitForSubscriber()
    await this.node.services.gossip.publish(gossipTopicOf(this.config), bytes)
  }

  /** Returns the records of all nodes that the victim knows. */
  async fetchRecords(connection: Connection): Promise<NodeRecord[]> {
    // After a flood, all buckets together would not fit into the victim's send queue.
    for (let bucket = 0; bucket < syncLimits.buckets; bucket += 1)
      await this.#fetchBucket(connection, bucket)
    return [...this.received.values()].flatMap(({ body }) => (body.kind === 'record' ? [body] : []))
  }

  /** Stops reading from a victim that has answered, so that its messages queue up there. */
  stopReading(connection: Connection): void {
    this.#incomingStreams.get(connection)?.pause()
  }

  async stop(): Promise<void> {
    await this.node.stop()
  }

  async #fetchBucket(connection: Connection, bucket: number): Promise<void> {
    this.#answered.delete(connection)
    const message = { type: 'summary', buckets: [bucket], stamps: [], last: true } as const
    await this.send(connection, encodeSyncMessage(message))
    await until('the victim answers', () => this.#answered.has(connection), timeoutMs, {
      pauseMs: 2,
    })
  }

  /** Waits until a peer has subscribed to the gossip topic. Gives up if all connections have closed. */
  async #waitForSubscriber(): Promise<void> {
    const { gossip } = this.node.services
    const isAwaited = () =>
      gossip.getSubscribers(gossipTopicOf(this.config)).length === 0 &&
      this.node.getConnections().length > 0
    await poll(() => !isAwaited(), timeoutMs, { pauseMs: 20 })
  }

  #handleSyncStream(stream: Stream, connection: Connection): void {
    this.#incomingStreams.set(connection, stream)
    void readFrames(stream, (frame) => {
      const beat = decodeHeartbeat(frame)
      if (beat?.isPing) {
        // Reply to the heartbeat, and ignore the error if the peer has disconnected.
        this.send(connection, encodeHeartbeat({ isPing: false, digest: beat.digest })).catch(
          () => undefined,
        )
      }
      const decoded = decodeSyncMessage(frame)
      if (!decoded.ok || decoded.value.type !== 'delta') return
      for (const { entry } of decoded.value.carried) {
        // A victim also sends outdated tombstones, as proof of their fences.
        const known = this.received.get(entry.body.origin)
        if (!known || supersedes(entry, known)) this.received.set(entry.body.origin, entry)
      }
      if (decoded.value.last) this.#answered.add(connection)
    })
  }
}

export const syncProtocolIdOf = ({ cluster }: AttackerConfig): string =>
  `/starling/${cluster}/sync/1.0.0`
export const rpcProtocolIdOf = ({ cluster }: AttackerConfig): string =>
  `/starling/${cluster}/call/1.0.0`
export const gossipTopicOf = ({ cluster }: AttackerConfig): string =>
  `/starling/${cluster}/records/1`
