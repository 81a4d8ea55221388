/** Creates the libp2p node with TCP, the cluster's key, Noise and yamux, and sets all limits explicitly. */

import { privateKeyFromRaw } from '@libp2p/crypto/keys'
import type { ComponentLogger, ConnectionGater, Logger } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'
import type { Address } from '../../core/ip/address.ts'
import { CodedError, errorMessageOf } from '../../ports/errors.ts'
import type { KeyPair } from '../../wire/signature.ts'
import { handshakeTimeoutRangeMs } from './adaptive-handshake-timeout.ts'
import {
  type CertificateCheckListener,
  createEncrypterFactories,
  type HandshakeCredentials,
} from './encrypters.ts'
import { createGossipsubFactory, gossipProtocol } from './gossip-channel.ts'
import { createStubIdentifyService } from './internals/identify.ts'
import { noiseWithSelfDialDetection } from './internals/self-dial-detection.ts'
import { yamuxWithFewerWindowUpdates } from './internals/window-updates.ts'
import { clusterKeyProtector, type HandshakeListener } from './protector.ts'
import { tcpMultiaddr } from './seed-resolver.ts'

export interface Libp2pNodeSettings {
  readonly keys: KeyPair
  /**
   * The 32-byte pre-shared keys. The first key is offered when dialling. Peers that have none of the keys are rejected
   * right after the TCP handshake. Empty if anybody may connect.
   */
  readonly clusterKeys: () => readonly Uint8Array[]
  /** Absent if certificates are not used. */
  readonly credentials?: HandshakeCredentials
  /** Addresses of this host, or 0.0.0.0 and :: for all. */
  readonly listen: readonly string[]
  readonly port: number
}

interface NodeOptions extends Libp2pNodeSettings, CertificateCheckListener {
  readonly topic: string
  readonly gater: ConnectionGater
  readonly handshakes: HandshakeListener
  /** Called when the peer at `address` turns out to have the same identity as this node. */
  readonly selfMet: (address: Address) => void
}

export type Libp2pNode = Awaited<ReturnType<typeof createLibp2pNode>>

/** Creates the libp2p node without starting it. */
export function createLibp2pNode(options: NodeOptions) {
  const { keys, clusterKeys } = options
  return createLibp2p({
    start: false,
    privateKey: privateKeyFromRaw(Buffer.concat([keys.seed, keys.publicKey])),
    logger: silentLogger,
    addresses: {
      listen: options.listen.map((ip) => tcpMultiaddr(ip, options.port).toString()),
      // Announce no addresses through libp2p. Peers learn them from this node's record.
      announceFilter: () => [],
    },
    transports: [tcp({ backlog: 1_024 })],
    connectionProtector: clusterKeyProtector(clusterKeys, options.handshakes),
    connectionEncrypters: createEncrypterFactories(
      noiseWithSelfDialDetection(options.selfMet),
      options.credentials,
      options,
    ),
    streamMuxers: [
      yamuxWithFewerWindowUpdates({
        // Keep-alives are not needed, because heartbeats keep the connection busy.
        enableKeepAlive: false,
        // These limits leave plenty of room: a connection normally has only two gossip streams and two sync streams.
        maxInboundStreams: 32,
        maxOutboundStreams: 32,
        // Keep yamux's flow-control window smaller than the buffer of `readFrames`, so that a burst cannot overflow
        // that buffer.
        streamOptions: { maxStreamWindowSize: 2 ** 20 },
      }),
    ],
    connectionGater: options.gater,
    connectionManager: {
      // These two limits are set too high to take effect. `ConnectionGate` limits connections instead, per address and
      // in favour of known nodes.
      inboundConnectionThreshold: 100_000,
      maxIncomingPendingConnections: 100_000,
      // Every node of a large cluster may connect to the same seed (bootstrap peer). Leave room for all of them, plus
      // the unknown nodes that `ConnectionGate` allows.
      maxConnections: 8_192,
      // Disable libp2p's reconnects, which stop after five attempts. `RedialScheduler` retries indefinitely.
      reconnectRetries: 0,
      // This is only an upper bound. Our `Dialler` class enforces a lower limit on concurrent dials.
      maxParallelDials: 32,
      maxDialQueueLength: 1_024,
      maxPeerAddrsToDial: 16,
      addressDialTimeout: handshakeTimeoutRangeMs.usual,
      dialTimeout: 30_000,
      inboundUpgradeTimeout: handshakeTimeoutRangeMs.usual,
      // Give protocol negotiation a generous timeout. It runs after the handshake, so giving up early would waste a
      // completed handshake.
      inboundStreamProtocolNegotiationTimeout: handshakeTimeoutRangeMs.max,
      outboundStreamProtocolNegotiationTimeout: handshakeTimeoutRangeMs.max,
    },
    // Disable libp2p's liveness checks. The heartbeats in heartbeat-monitor.ts are cheaper, and do not abort healthy
    // connections after a stall.
    connectionMonitor: { enabled: false },
    services: {
      identify: createStubIdentifyService(gossipProtocol),
      gossip: createGossipsubFactory(options.topic),
    },
  })
}

/** Starts the node, or rejects with a CodedError if it cannot listen. A host without IPv6 listens on IPv4 only. */
export async function startLibp2pNode(
  node: Libp2pNode,
  { listen, port }: NodeOptions,
): Promise<void> {
  try {
    await node.start()
  } catch (thrown) {
    const place = `${listen.join(' and ')}, port ${port}`
    throw new CodedError('listen-failed', describeListenFailure(errorMessageOf(thrown), place))
  }
}

function describeListenFailure(text: string, place: string): string {
  if (text.includes('EADDRINUSE')) {
    return `cannot listen on ${place}: the port is taken; stop the other agent or choose another port`
  }
  if (text.includes('EACCES')) {
    return `cannot listen on ${place}: not permitted; choose a port above 1023`
  }
  if (text.includes('EADDRNOTAVAIL')) {
    return `cannot listen on ${place}: this host has no such address; listen on 0.0.0.0 or one it has`
  }
  return `cannot listen on ${place}: ${text}`
}

const noopLogger: Logger = Object.assign(() => undefined, {
  enabled: false,
  error: () => undefined,
  trace: () => undefined,
  newScope: (): Logger => noopLogger,
})

/**
 * Disables libp2p's log, which creates several loggers for each stream. The agent reports important events in its own
 * log.
 */
export const silentLogger: ComponentLogger = { forComponent: () => noopLogger }
