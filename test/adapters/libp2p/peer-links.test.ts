import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Connection, Stream } from '@libp2p/interface'
import { lpStream, streamPair } from '@libp2p/utils'
import { multiaddr } from '@multiformats/multiaddr'
import { until } from '../../../simulations/lab/poll.ts'
import { encodeHeartbeat } from '../../../src/adapters/libp2p/heartbeat-frame.ts'
import { InboundMessageQueue } from '../../../src/adapters/libp2p/inbound-message-queue.ts'
import { PeerLinks } from '../../../src/adapters/libp2p/peer-links.ts'
import { RateLimitersByPeer } from '../../../src/adapters/libp2p/rate-limiters-by-peer.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { emptyTrafficCounters } from '../../../src/ports/traffic.ts'
import type { TransportEvent } from '../../../src/ports/transport.ts'
import { encodeSyncMessage } from '../../../src/wire/codec.ts'
import { VerifiedEntryCache } from '../../../src/wire/verified-entry-cache.ts'
import { FakeClock } from './fake-clock.ts'

const peer = 'peer' as NodeId

/** Returns a stream on which the answer to a heartbeat arrives. */
async function pong(): Promise<Stream> {
  const [near, far] = await streamPair()
  await lpStream(far).write(encodeHeartbeat({ isPing: false, digest: '0'.repeat(16) }))
  return near
}

/** Links to one peer, with connections that do nothing by themselves. */
function world(isGossipFlowing = () => true, isJoining = () => false) {
  const clock = new FakeClock()
  const seen: string[] = []
  const lost: number[] = []
  const rateLimiters = new RateLimitersByPeer({
    clock,
    isKnownNode: () => true,
    isJoining: () => false,
    nodesMax: 4_096,
    report: () => undefined,
  })
  const inbox = new InboundMessageQueue(clock)
  const traffic = emptyTrafficCounters()
  const links = new PeerLinks({
    inbox,
    isJoining,
    clock,
    watchMs: 1_000,
    syncProtocol: '/sync',
    verified: new VerifiedEntryCache(),
    deliver: (event: TransportEvent) => void seen.push(event.type),
    onPeerLost: (_peer, livedMs) => void lost.push(livedMs),
    onPeerRecovered: () => void seen.push('recovered'),
    isGossipFlowing,
    rateLimiterFor: () => rateLimiters.limiterFor(peer, ''),
    traffic,
  })
  links.start()
  const connect = (id = peer, stream?: Stream) => {
    const connection = {
      status: 'open',
      remotePeer: { toString: () => id },
      remoteAddr: multiaddr(
        '/ip6/fd00::1/tcp/7871/p2p/12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5',
      ),
      newStream: async () => stream ?? new Promise(() => undefined),
      abort() {
        this.status = 'aborted'
      },
    }
    links.handleConnectionOpened(connection as unknown as Connection)
    return connection as unknown as Connection
  }
  return { clock, seen, lost, links, inbox, traffic, connect }
}

test('a connection counts as a peer only once it speaks a protocol of this cluster', async () => {
  const { clock, seen, lost, links, connect } = world()
  const connection = connect()
  links.handleConnectionClosed(connection)
  await clock.advance(0)
  assert.deepEqual(seen, [])
  assert.deepEqual(lost, [0])
  assert.equal(links.confirmMember(peer), false)
})

test('messages that wait in the inbox are delivered before their sender is reported gone', async () => {
  const { seen, links, inbox, connect } = world()
  const connection = connect()
  const [near, far] = await streamPair()
  // Another peer's burst keeps the inbox busy for a thousand turns.
  let others = 0
  for (let at = 0; at < 2_000; at += 1)
    inbox.pushGossip('other' as NodeId, 100, () => (others += 1))
  links.handleSyncStream(near, connection)
  await lpStream(far).write(encodeSyncMessage({ type: 'clock', wallMs: 1 }))
  while (seen.length === 0) await nextTurn()
  inbox.pushGossip(peer, 100, () => seen.push('gossip'))
  assert.deepEqual(seen, ['peer-connected'])
  links.handleConnectionClosed(connection)
  assert.deepEqual(seen, ['peer-connected', 'sync-received', 'gossip', 'peer-disconnected'])
  assert.ok(others < 2_000)
})

/** Keeps the inbox half full with a message of `peer`, until disposal. */
function flood(inbox: InboundMessageQueue): Disposable {
  let isBlocked = true
  function* blocking() {
    while (isBlocked) yield 1_000
  }
  inbox.push(peer, blocking(), 5 * 2 ** 20)
  return {
    [Symbol.dispose]() {
      isBlocked = false
    },
  }
}

/** Returns the peers whose large messages get into an inbox that `peer` has flooded. */
async function admittedDuringFlood({ isJoining }: { isJoining: boolean }): Promise<NodeId[]> {
  const { seen, links, inbox, connect } = world(undefined, () => isJoining)
  using _ = flood(inbox)
  const pushes = mock.method(inbox, 'push')
  for (const id of [peer, 'other' as NodeId]) {
    const [near, far] = await streamPair()
    links.handleSyncStream(near, connect(id))
    const frames = lpStream(far)
    await frames.write(new Uint8Array(40_000))
    await frames.write(encodeHeartbeat({ isPing: false, digest: '0'.repeat(16) }))
  }
  const haveArrived = () => seen.filter((type) => type === 'digest-received').length === 2
  await until('both have arrived', haveArrived)
  return pushes.mock.calls.map((call) => call.arguments[0])
}

test('a peer that has filled the inbox loses further large messages, and other peers do not', async () =>
  assert.deepEqual(await admittedDuringFlood({ isJoining: false }), ['other']))

test('a joining node keeps all messages, because its first comparison must be complete', async () =>
  assert.deepEqual(await admittedDuringFlood({ isJoining: true }), [peer, 'other']))

test('a busy inbox delays comparisons, but cannot stop them', () => {
  const { clock, links, inbox, traffic, connect } = world()
  const other = 'other' as NodeId
  connect(other)
  using _ = flood(inbox)
  const startedAt = clock.now()
  const sent = [0, 29_000, 30_000, 31_000].map((elapsedMs) => {
    mock.method(clock, 'now', () => startedAt + elapsedMs)
    links.send(other, 'probe', new Uint8Array(1))
    return traffic.sync.sent.probe.bytes
  })
  assert.deepEqual(sent, [0, 0, 1, 1])
})

test('two connections of a peer are one peer', () => {
  const { seen, links, connect } = world()
  connect()
  connect()
  assert.ok(links.confirmMember(peer) && links.confirmMember(peer))
  assert.deepEqual(seen, ['peer-connected'])
})

test('after one of two used connections closes, the other is closed too', () => {
  const { seen, lost, links, connect } = world()
  const first = connect()
  const second = connect()
  links.confirmMember(peer)
  links.handleConnectionClosed(first)
  links.handleConnectionClosed(second)
  assert.equal(second.status, 'aborted')
  assert.deepEqual(seen, ['peer-connected', 'peer-disconnected'])
  assert.equal(lost.length, 1)
})

test('a second connection that the peer refused has no effect', () => {
  const { seen, lost, links, connect } = world()
  const first = connect()
  links.confirmMember(peer)
  links.handleConnectionClosed(connect())
  assert.equal(first.status, 'open')
  assert.deepEqual(seen, ['peer-connected'])
  assert.deepEqual(lost, [])
})

test('a watched peer that does not answer is overdue within seconds, and reported once', async () => {
  const { clock, seen, links, connect } = world()
  const connection = connect()
  links.setWatchedPeers([{ id: peer, addresses: [], watched: true }])
  links.confirmMember(peer)
  // The peer must open streams before its messages arrive.
  await clock.advance(7_000)
  assert.deepEqual(seen, ['peer-connected'])
  await clock.advance(3_000)
  assert.deepEqual(seen, ['peer-connected', 'peer-overdue'])
  assert.equal(connection.status, 'open')
  // The new connection is open, but the old one stays silent: both are closed, and the peer is dialled again.
  const fresh = connect()
  links.handleProbeConnection(peer)
  assert.deepEqual([connection.status, fresh.status], ['aborted', 'aborted'])
  assert.deepEqual(seen, ['peer-connected', 'peer-overdue', 'peer-disconnected'])
})

test('an overdue peer makes the others be asked, but not right after a false alarm', async () => {
  const { clock, seen, links, connect } = world()
  const watched = connect()
  const other = connect('other' as NodeId)
  const overdue = () => seen.filter((type) => type === 'peer-overdue').length
  const receiveBoth = async () => {
    const received = () => seen.filter((type) => type === 'digest-received').length
    const wanted = received() + 2
    for (const connection of [watched, other]) links.handleSyncStream(await pong(), connection)
    await until('both are heard', () => received() === wanted, 30_000)
  }
  links.setWatchedPeers([{ id: peer, addresses: [], watched: true }])
  await receiveBoth()
  await clock.advance(9_000)
  assert.equal(overdue(), 2)
  await receiveBoth()
  assert.ok(seen.includes('recovered'))
  await clock.advance(4_000)
  await receiveBoth()
  const before = overdue()
  await clock.advance(9_000)
  assert.equal(overdue() - before, 1)
  links.handleSilentHost()
  await receiveBoth()
  await clock.advance(4_000)
  assert.equal(overdue() - before, 3, 'the end of a real outage is no false alarm')
})

test('a new connection is watched as soon as its streams are open', async () => {
  const { clock, seen, links, connect } = world()
  const [outgoing] = await streamPair()
  links.setWatchedPeers([{ id: peer, addresses: [], watched: true }])
  links.handleSyncStream(await pong(), connect(peer, outgoing))
  await until('the peer is heard', () => seen.includes('digest-received'))
  await clock.advance(2_400)
  assert.ok(seen.includes('peer-overdue'))
})

test('a connection that answers again makes a new one beside it unnecessary', () => {
  const { seen, links, connect } = world()
  const connection = connect()
  links.confirmMember(peer)
  const fresh = connect()
  links.handleProbeConnection(peer)
  assert.deepEqual([connection.status, fresh.status], ['open', 'aborted'])
  assert.deepEqual(seen, ['peer-connected'])
})

test('a peer that others watch may be silent for longer', async () => {
  const { clock, seen, links, connect } = world()
  const connection = connect()
  links.setWatchedPeers([{ id: peer, addresses: [], watched: false }])
  links.confirmMember(peer)
  await clock.advance(29_000)
  assert.equal(connection.status, 'open')
  await clock.advance(2_000)
  assert.equal(connection.status, 'aborted')
  assert.deepEqual(seen, ['peer-connected', 'peer-disconnected'])
})

test("silence while this process was suspended is not the peer's fault", async () => {
  const { clock, seen, links, connect } = world()
  const connection = connect()
  links.confirmMember(peer)
  await clock.stall(60_000)
  await clock.advance(4_000)
  assert.equal(connection.status, 'open')
  assert.deepEqual(seen, ['peer-connected', 'starved'])
})

test('a peer that gossip cannot reach is dropped after some time', async () => {
  let attached = false
  const { clock, seen, links, connect } = world(() => attached)
  const connection = connect()
  links.confirmMember(peer)
  const stallEvery = async (ms: number) => {
    for (let at = 0; at < ms; at += 4_000) await clock.stall(4_000)
  }
  attached = true
  await stallEvery(40_000)
  assert.equal(connection.status, 'open')
  attached = false
  await stallEvery(12_000)
  assert.equal(connection.status, 'aborted')
  assert.deepEqual(
    seen.filter((type) => type !== 'starved'),
    ['peer-connected', 'peer-disconnected'],
  )
})
