/** Tests the limits on incoming connections: at each limit, above it, and below it again. */

import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import type { MultiaddrConnection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import {
  ConnectionGate,
  connectionGateLimits,
  rateLimitKeyOf,
} from '../../../src/adapters/libp2p/connection-gate.ts'
import { peerRateLimits } from '../../../src/adapters/libp2p/peer-rate-limiter.ts'
import { RateLimitersByPeer } from '../../../src/adapters/libp2p/rate-limiters-by-peer.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import type { ProblemReport } from '../../../src/core/vocabulary/event.ts'
import { makeRecord, testNode } from '../../core/fixtures.ts'
import { FakeClock } from './fake-clock.ts'

class FakeConnection extends EventTarget {
  readonly remoteAddr
  readonly socket = new Socket()
  aborted = false

  constructor(ip: string) {
    super()
    this.remoteAddr = multiaddr(`/ip4/${ip}/tcp/1000`)
  }

  abort(): void {
    this.aborted = true
    this.dispatchEvent(new Event('close'))
  }
}

const nodesMax = 4_096

function world(known: readonly string[] = [], phase = { joins: false }) {
  const clock = new FakeClock()
  const isKnownNode = (node: NodeId) => known.includes(node)
  const reports: ProblemReport[] = []
  const rateLimiters = new RateLimitersByPeer({
    clock,
    isKnownNode,
    isJoining: () => phase.joins,
    nodesMax,
    report: (report) => reports.push(report),
  })
  const gate = new ConnectionGate({ clock, rateLimiters, knows: isKnownNode })
  const knock = (ip: string) => {
    const connection = new FakeConnection(ip)
    const denied = gate.denyInboundConnection(connection as unknown as MultiaddrConnection)
    if (denied) connection.abort()
    return connection
  }
  /** Returns whether the connection passed the handshake. */
  const enter = (connection: FakeConnection, peer: string): boolean => {
    const it = connection as unknown as MultiaddrConnection
    const denied =
      gate.denyInboundEncryptedConnection(peer, it) || gate.denyInboundUpgradedConnection(peer, it)
    if (denied) connection.abort()
    return !denied
  }
  return { clock, rateLimiters, gate, knock, enter, reports }
}

test('half-open connections from one address end oldest first, and do not block others', () => {
  const { knock } = world()
  const { perAddressMax } = connectionGateLimits.halfOpen
  const idle = Array.from({ length: 512 }, () => knock('10.0.1.9'))
  assert.equal(idle.filter(({ aborted }) => !aborted).length, perAddressMax)
  assert.ok(idle.slice(-perAddressMax).every(({ aborted }) => !aborted))
  assert.equal(knock('10.0.1.10').aborted, false)
})

test('if many addresses take all half-open connections, the one with most loses one', () => {
  const { knock } = world()
  const { totalMax, perAddressMax } = connectionGateLimits.halfOpen
  const idle = Array.from({ length: totalMax }, (_, index) =>
    knock(`10.0.2.${Math.floor(index / perAddressMax)}`),
  )
  assert.ok(idle.every(({ aborted }) => !aborted))
  assert.equal(knock('10.0.3.1').aborted, false)
  assert.equal(idle.filter(({ aborted }) => aborted).length, 1)
})

test('the handshakes of one address are limited, and allowed again later', async () => {
  const { clock, knock } = world()
  for (let index = 0; index < connectionGateLimits.handshakes.burst; index += 1) {
    knock('10.0.1.9').dispatchEvent(new Event('close'))
  }
  assert.equal(knock('10.0.1.9').aborted, true)
  assert.equal(knock('10.0.1.10').aborted, false)
  await clock.advance(1_000)
  assert.equal(knock('10.0.1.9').aborted, false)
})

test('a peer that sends more than a handshake too early is disconnected', () => {
  const { knock, enter } = world()
  const loud = knock('10.0.1.9')
  loud.socket.emit('data', Buffer.alloc(connectionGateLimits.handshakeBytes))
  assert.equal(loud.aborted, false)
  loud.socket.emit('data', Buffer.alloc(1))
  assert.equal(loud.aborted, true)
  const proper = knock('10.0.1.9')
  enter(proper, 'p')
  proper.socket.emit('data', Buffer.alloc(connectionGateLimits.handshakeBytes + 1))
  assert.equal(proper.aborted, false)
})

test('a connection that sends too much is read more slowly, and continues', async () => {
  const { clock, knock, enter } = world()
  const loud = knock('10.0.1.9')
  enter(loud, 'p')
  loud.socket.emit('data', Buffer.alloc(connectionGateLimits.readRate.burst))
  assert.equal(loud.socket.isPaused(), false)
  loud.socket.emit('data', Buffer.alloc(connectionGateLimits.readRate.perMinute / 60))
  assert.equal(loud.socket.isPaused(), true)
  await clock.advance(1_000)
  assert.equal(loud.socket.isPaused(), false)
})

test('a connection whose bytes cannot be counted is refused', () => {
  const connection = Object.assign(new FakeConnection('10.0.1.9'), { socket: undefined })
  assert.throws(
    () => world().gate.denyInboundConnection(connection as unknown as MultiaddrConnection),
    /@libp2p\/tcp has changed/,
  )
})

test('a node may have only a few connections, until one of them ends', () => {
  const { knock, enter } = world()
  const all = Array.from({ length: connectionGateLimits.connectionsPerPeer }, () =>
    knock('10.0.1.9'),
  )
  assert.ok(all.every((connection) => enter(connection, 'p')))
  assert.equal(enter(knock('10.0.1.9'), 'p'), false)
  assert.equal(enter(knock('10.0.1.9'), 'q'), true)
  all[0]?.abort()
  assert.equal(enter(knock('10.0.1.9'), 'p'), true)
})

test('strangers from one address are limited, the newest lose, and a known node always gets in', () => {
  const { knock, enter } = world(['known'])
  const { perAddressMax } = connectionGateLimits.unknownNodes
  const crowd = Array.from({ length: perAddressMax }, (_, index) => {
    const connection = knock('10.0.1.9')
    assert.ok(enter(connection, `stranger-${index}`))
    return connection
  })
  assert.equal(enter(knock('10.0.1.9'), 'late'), false)
  assert.equal(enter(knock('10.0.1.9'), 'known'), true)
  assert.equal(enter(knock('10.0.1.10'), 'elsewhere'), true)
  assert.ok(crowd.every(({ aborted }) => !aborted))
  crowd[0]?.abort()
  assert.equal(enter(knock('10.0.1.9'), 'late'), true)
})

test('more forgeries than an accident explains block a node for a minute, but not a known node at its address', async () => {
  const { clock, rateLimiters, knock, enter } = world(['known'])
  const rateLimiter = rateLimiters.limiterFor('p' as NodeId, '10.0.1.9')
  for (let index = 0; index < peerRateLimits.forgeries.burst; index += 1)
    rateLimiter.recordForgery()
  assert.equal(rateLimiter.isBanned, false)
  rateLimiter.recordForgery()
  assert.equal(enter(knock('10.0.1.9'), 'p'), false)
  assert.equal(enter(knock('10.0.1.9'), 'another'), false)
  assert.equal(enter(knock('10.0.1.9'), 'known'), true)
  await clock.advance(peerRateLimits.banMs)
  assert.equal(enter(knock('10.0.1.9'), 'p'), true)
})

test('unknown identities per minute are limited, and known ones do not count', async () => {
  const known = testNode(1)
  const { clock, rateLimiters } = world([known.id])
  const rateLimiter = rateLimiters.limiterFor('p' as NodeId, '10.0.1.9')
  const stranger = makeRecord(testNode(2))
  for (let index = 0; index < peerRateLimits.newNodes.burst; index += 1) {
    assert.ok(rateLimiter.mayVerify(stranger, 1))
  }
  assert.equal(rateLimiter.mayVerify(stranger, 1), false)
  assert.equal(rateLimiter.mayVerify(makeRecord(known), 1), true)
  await clock.advance(1_000)
  assert.equal(rateLimiter.mayVerify(stranger, 1), true)
})

test('while a node joins, peers may introduce a whole cluster, and later only a few nodes', () => {
  const phase = { joins: true }
  const { rateLimiters } = world([], phase)
  const brings = (address: string, count: number, signatures: number) =>
    Array.from({ length: count }).every(() =>
      rateLimiters
        .limiterFor('p' as NodeId, address)
        .mayVerify(makeRecord(testNode(2)), signatures),
    )
  assert.ok(brings('10.0.1.9', nodesMax, 1))
  assert.ok(brings('10.0.1.9', 4 * nodesMax, 2))
  assert.equal(brings('10.0.1.9', peerRateLimits.newNodes.burst + 1, 1), false)
  phase.joins = false
  assert.equal(brings('10.0.1.10', peerRateLimits.newNodes.burst + 1, 1), false)
})

test('signature checks per minute are limited, for known nodes too', async () => {
  const known = testNode(1)
  const { clock, rateLimiters } = world([known.id])
  const rateLimiter = rateLimiters.limiterFor(known.id, '10.0.1.9')
  for (let index = 0; index < peerRateLimits.signatureChecks.burst; index += 1) {
    assert.ok(rateLimiter.mayVerify(makeRecord(known), 1))
  }
  assert.equal(rateLimiter.mayVerify(makeRecord(known), 1), false)
  await clock.advance(1_000)
  assert.equal(rateLimiter.mayVerify(makeRecord(known), 1), true)
})

test('certificates and revocations count towards the limit on entries', async () => {
  const { rateLimiters, clock } = world(['peer'])
  const rateLimiter = rateLimiters.limiterFor('peer' as NodeId, '10.0.1.9')
  const { burst, perMinute } = peerRateLimits.signatureChecks
  assert.ok(rateLimiter.mayCheckCredentials(burst - 1))
  assert.ok(!rateLimiter.mayCheckCredentials(2))
  assert.ok(rateLimiter.mayCheckCredentials(1))
  await clock.advance(60_000)
  assert.ok(rateLimiter.mayCheckCredentials(perMinute))
})

test('addresses of one IPv6 host count together, IPv4 addresses separately', () => {
  const key = (text: string) => rateLimitKeyOf(multiaddr(text))
  assert.equal(key('/ip6/fd00::1/tcp/1'), key('/ip6/fd00:0:0:0:9:8:7:6/tcp/2'))
  assert.notEqual(key('/ip6/fd00::1/tcp/1'), key('/ip6/fd00:0:0:1::1/tcp/1'))
  assert.notEqual(key('/ip4/10.0.1.1/tcp/1'), key('/ip4/10.0.1.2/tcp/1'))
  assert.equal(key('/ip6/::ffff:10.0.1.1/tcp/1'), key('/ip4/10.0.1.1/tcp/1'))
})

test('a peer that sends too much is reported once, with its address, until a quiet minute has passed', async () => {
  const { clock, rateLimiters, reports } = world(['known'])
  const rateLimiter = rateLimiters.limiterFor('p' as NodeId, '10.0.1.9')
  const flood = () => {
    for (let index = 0; index <= peerRateLimits.forgeries.burst; index += 1)
      rateLimiter.recordForgery()
  }
  flood()
  flood()
  const reported = { code: 'peer-flooding', subject: '10.0.1.9', active: true }
  assert.deepEqual(reports, [{ ...reported, reason: 'forged signatures' }])
  await clock.advance(50_000)
  flood()
  await clock.advance(50_000)
  assert.equal(reports.length, 1)
  await clock.advance(60_000)
  assert.deepEqual(reports[1], { ...reported, reason: '', active: false })
  assert.ok(!rateLimiters.limiterFor('known' as NodeId, '10.0.1.10').mayCheckCredentials(100_000))
  assert.equal(reports[2]?.subject, 'known at 10.0.1.10')
})

test('strangers from many addresses fill no list', () => {
  const { rateLimiters, reports } = world()
  for (let index = 0; index < 100; index += 1) {
    rateLimiters.limiterFor('p' as NodeId, `10.0.2.${index}`).mayCheckCredentials(100_000)
  }
  assert.equal(reports.length, 16)
})
