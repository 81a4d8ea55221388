/** A misbehaving libp2p peer for tests. It uses the cluster's protocol names, but sends whatever the test chooses. */

import type { TestContext } from 'node:test'
import type { Connection, Stream, StreamMuxer } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import {
  createLibp2pNode,
  type Libp2pNode,
  startLibp2pNode,
} from '../../../src/adapters/libp2p/node.ts'
import type { KeyPair } from '../../../src/wire/signature.ts'
import { findFreePort } from '../free-port.ts'
import { TestNode } from './test-nodes.ts'

export const syncProtocol = '/starling/test/sync/1.0.0'
const topic = '/starling/test/records/1'

export class RoguePeer extends TestNode {
  readonly node: Libp2pNode
  /**
   * Resolves with the sync stream that the node under test opens to this peer. If this peer is `mute` (it never
   * responds), resolves with the first incoming stream of any protocol.
   */
  readonly incomingStream: Promise<Stream>
  connection: Connection | undefined
  /** The incoming streams that this peer has left unanswered in `mute` mode. */
  readonly unansweredStreams: Stream[] = []

  constructor(keys: KeyPair, port: number, node: Libp2pNode, incomingStream: Promise<Stream>) {
    super(keys, port)
    this.node = node
    this.incomingStream = incomingStream
  }

  async publishBytes(bytes: Uint8Array): Promise<void> {
    await this.node.services.gossip.publish(topic, bytes)
  }

  openStream(): Promise<Stream> {
    if (!this.connection) throw new Error('not connected')
    return this.connection.newStream(syncProtocol)
  }
}

/**
 * Connects a peer to `other`. The peer subscribes to gossip but sends nothing by itself. A `mute` peer does not even
 * respond, like a suspended host.
 */
export async function connectRoguePeer(
  t: TestContext,
  keys: KeyPair,
  other: TestNode,
  mode: 'polite' | 'mute' = 'polite',
): Promise<RoguePeer> {
  const options = {
    keys,
    clusterKeys: () => [],
    listen: ['127.0.0.1'],
    port: await findFreePort(),
    topic,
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
  const { promise, resolve } = Promise.withResolvers<Stream>()
  await node.handle(syncProtocol, (stream) => resolve(stream))
  await startLibp2pNode(node, options)
  t.after(() => node.stop())
  node.services.gossip.subscribe(topic)
  const roguePeer = new RoguePeer(keys, options.port, node, promise)
  roguePeer.transport.publish = (entry) => void roguePeer.publishBytes(entry.envelope)
  if (mode === 'mute')
    node.addEventListener('connection:open', ({ detail }) =>
      ignoreIncomingStreams(detail, roguePeer.unansweredStreams, resolve),
    )
  roguePeer.connection = await node.dial(multiaddr(`/ip4/127.0.0.1/tcp/${other.port}`))
  return roguePeer
}

/** The internals of a libp2p connection that accept incoming streams. libp2p's own type declares them private. */
interface ConnectionInternals {
  readonly muxer: StreamMuxer
  onIncomingStream(event: MessageEvent): void
}

function ignoreIncomingStreams(
  connection: Connection,
  unanswered: Stream[],
  onStream: (first: Stream) => void,
): void {
  const { muxer, onIncomingStream } = connection as unknown as ConnectionInternals
  muxer.removeEventListener('stream', onIncomingStream as never)
  muxer.addEventListener('stream', ({ detail }) => {
    unanswered.push(detail)
    onStream(detail)
  })
}
