/** Tests our use of libp2p's internals on real nodes over TCP, so that a change in the library makes a test fail. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import type { ConnectionGater } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p, type Libp2pOptions } from 'libp2p'
import { until } from '../../../../simulations/lab/poll.ts'
import {
  ConnectionGate,
  type ConnectionGateLimits,
  connectionGateLimits,
} from '../../../../src/adapters/libp2p/connection-gate.ts'
import {
  socketOf,
  toMultiaddrConnection,
} from '../../../../src/adapters/libp2p/internals/connection.ts'
import { createHandshakeTimeoutSetter } from '../../../../src/adapters/libp2p/internals/handshake-timeout.ts'
import { createStubIdentifyService } from '../../../../src/adapters/libp2p/internals/identify.ts'
import { RateLimitersByPeer } from '../../../../src/adapters/libp2p/rate-limiters-by-peer.ts'
import { FakeClock } from '../fake-clock.ts'

const protocol = '/test/1'
const hourMs = 3_600_000

async function startNode(t: TestContext, options: Libp2pOptions = {}) {
  const node = await createLibp2p({
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    connectionMonitor: { enabled: false },
    connectionManager: {
      inboundUpgradeTimeout: hourMs,
      addressDialTimeout: hourMs,
      dialTimeout: hourMs,
    },
    ...options,
  })
  t.after(() => node.stop())
  return node
}

function gateWith(limits: Partial<ConnectionGateLimits>, clock = new FakeClock()): ConnectionGate {
  const isKnownNode = () => true
  const rateLimiters = new RateLimitersByPeer({
    clock,
    isKnownNode,
    isJoining: () => false,
    nodesMax: 8,
    report() {},
  })
  return new ConnectionGate(
    { clock, rateLimiters, knows: isKnownNode },
    { ...connectionGateLimits, ...limits },
  )
}

test('the gate closes a connection whose handshake exceeds the byte limit', async (t) => {
  const client = await startNode(t)
  const usual = await startNode(t, { connectionGater: gateWith({}) })
  const strict = await startNode(t, { connectionGater: gateWith({ handshakeBytes: 8 }) })
  await client.dial(usual.getMultiaddrs())
  await assert.rejects(client.dial(strict.getMultiaddrs()))
})

test('the gate stops reading from a peer that exceeds its byte rate, and resumes later', async (t) => {
  const clock = new FakeClock()
  const gate = gateWith({ readRate: { burst: 10_000, perMinute: 10_000 } }, clock)
  let isPaused = () => false
  const connectionGater: ConnectionGater = {
    ...gate,
    denyInboundConnection(connection) {
      isPaused = () => socketOf(connection).isPaused()
      return gate.denyInboundConnection(connection)
    },
  }
  const server = await startNode(t, { connectionGater })
  let received = 0
  await server.handle(protocol, (stream) =>
    stream.addEventListener('message', ({ data }) => {
      received += data.byteLength
    }),
  )
  const client = await startNode(t)
  const stream = await client.dialProtocol(server.getMultiaddrs(), protocol)
  stream.send(new Uint8Array(200_000))
  await until('the socket is paused', () => isPaused())
  assert.ok(received < 200_000)
  await until('all bytes arrive', async () => {
    await clock.advance(hourMs)
    return received === 200_000
  })
})

test('a protector gets a connection with its remote address and socket', async (t) => {
  const seen: unknown[] = []
  const server = await startNode(t)
  const client = await startNode(t, {
    connectionProtector: () => ({
      async protect(stream) {
        const connection = toMultiaddrConnection(stream)
        seen.push(
          connection.remoteAddr.getComponents()[0]?.value,
          socketOf(connection).remoteAddress,
        )
        return stream
      },
    }),
  })
  await client.dial(server.getMultiaddrs())
  assert.deepEqual(seen, ['127.0.0.1', '127.0.0.1'])
})

test('a new handshake timeout applies to inbound connections', async (t) => {
  const node = await startNode(t)
  createHandshakeTimeoutSetter(node)(50)
  const port = Number(node.getMultiaddrs()[0]?.getComponents()[1]?.value)
  const silent = connect(port, '127.0.0.1')
    .on('error', () => undefined)
    .resume()
  await until('the node closes the connection', () => silent.closed)
})

test('a new handshake timeout applies to dials', { timeout: 60_000 }, async (t) => {
  const silent = createServer((socket) => socket.on('error', () => undefined).resume())
  await once(silent.listen(0, '127.0.0.1'), 'listening')
  t.after(() => silent.close())
  const address = multiaddr(`/ip4/127.0.0.1/tcp/${(silent.address() as AddressInfo).port}`)
  const node = await startNode(t)
  createHandshakeTimeoutSetter(node)(50)
  await assert.rejects(node.dial(address))
})

test("a dial of the node's own identity fails with the error that the dialler expects", async (t) => {
  const node = await startNode(t)
  await assert.rejects(node.dial(node.getMultiaddrs()), { name: 'InvalidPeerIdError' })
})

test('a protocol learns of peers that come and go, without the identify service', async (t) => {
  const node = await startNode(t, { services: { identify: createStubIdentifyService(protocol) } })
  const seen = new Set<string>()
  await node.register(protocol, {
    onConnect: () => void seen.add('connect'),
    onDisconnect: () => void seen.add('disconnect'),
  })
  const peer = await startNode(t)
  await (await node.dial(peer.getMultiaddrs())).close()
  await until('both changes are reported', () => seen.size === 2)
})
