import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lpStream } from '@libp2p/utils'
import type { Libp2pOptions } from '../../../src/adapters/libp2p/options.ts'
import { peerRateLimits } from '../../../src/adapters/libp2p/peer-rate-limiter.ts'
import type { SyncMessage } from '../../../src/core/vocabulary/sync-message.ts'
import { encodeSyncMessage } from '../../../src/wire/codec.ts'
import { createEntrySigner, keyPairFromSeed } from '../../../src/wire/signature.ts'
import { connectRoguePeer } from './rogue-peer.ts'
import {
  type EventOf,
  keyPairsInIdOrder,
  makeNodeRecord,
  startTestNode,
  type TestNode,
  testKeyPair,
} from './test-nodes.ts'

async function pair(
  t: import('node:test').TestContext,
  options: Partial<Libp2pOptions> = {},
): Promise<[TestNode, TestNode]> {
  const [low, high] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, high!, { seeds: [`127.0.0.1:${a.port}`], ...options })
  await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
  return [a, b]
}

const probe = (n: number): SyncMessage => ({ type: 'probe', root: String(n) })

/** About `bytes` long. */
const padded = (n: number, bytes: number): SyncMessage => ({
  type: 'buckets',
  root: String(n),
  buckets: Array.from({ length: 64 }, () => 'x'.repeat(Math.min(64, Math.floor(bytes / 64)))),
})

const rootsOf = (each: TestNode): string[] =>
  each.eventsOfType('sync-received').map(({ message }) => ('root' in message ? message.root : ''))

test('sync messages arrive in order in both directions', async (t) => {
  const [a, b] = await pair(t)
  const numbers = Array.from({ length: 300 }, (_, n) => n)
  for (const n of numbers) {
    a.transport.send(b.id, probe(n))
    b.transport.send(a.id, padded(n, 1_024))
  }
  await b.until(() => rootsOf(b).length === 300, '300 messages')
  await a.until(() => rootsOf(a).length === 300, '300 messages')
  assert.deepEqual(rootsOf(b), numbers.map(String))
  assert.deepEqual(rootsOf(a), numbers.map(String))
  assert.deepEqual(b.eventsOfType('sync-received')[0], {
    type: 'sync-received',
    peer: a.id,
    message: probe(0),
  })
})

test('a message sent as soon as a peer connects arrives', async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, low!)
  const b = await startTestNode(t, high!, { seeds: [`127.0.0.1:${a.port}`] })
  await b.waitForConnect(a)
  b.transport.send(a.id, probe(1))
  await a.waitForEvent('sync-received')
  assert.equal(
    a.events.findIndex(({ type }) => type === 'peer-connected'),
    0,
  )
})

test('a joining node hears of all nodes of a large cluster at once, later only of as many as may join per minute', async (t) => {
  const many = peerRateLimits.newNodes.burst + 200
  const entries = Array.from({ length: many }, (_, n) => {
    const keys = keyPairFromSeed(Buffer.alloc(32, `seed ${n}`))
    return createEntrySigner(keys)(makeNodeRecord(keys.id, 1, `h${n}`))
  })
  for (const joins of [true, false]) {
    const [a, b] = await pair(t, { isJoining: () => joins })
    for (let from = 0; from < many; from += 100) {
      const part = entries.slice(from, from + 100)
      const carried = part.map((entry) => ({ entry, remainMs: Number.POSITIVE_INFINITY }))
      a.transport.send(b.id, { type: 'delta', carried, want: [], last: from + 100 >= many })
    }
    const isLast = ({ message }: EventOf<'sync-received'>) =>
      message.type === 'delta' && message.last
    await b.waitForEvent('sync-received', isLast)
    const received = b
      .eventsOfType('sync-received')
      .flatMap(({ message }) => (message.type === 'delta' ? message.carried : []))
    assert.ok(
      joins ? received.length === many : received.length < many,
      `${received.length} of ${many}`,
    )
    await Promise.all([a.transport.stop(), b.transport.stop()])
  }
})

test('a message that is too long or has no receiver is dropped without harm', async (t) => {
  const [a, b] = await pair(t)
  a.transport.send(testKeyPair(9).id, probe(1))
  a.transport.send(b.id, {
    type: 'delta',
    carried: Array.from({ length: 20 }, (_, n) => ({
      entry: { ...a.makeSignedRecord(n), envelope: new Uint8Array(8_000) },
      remainMs: Number.POSITIVE_INFINITY,
    })),
    want: [],
    last: true,
  })
  a.transport.send(b.id, probe(2))
  await b.waitForEvent('sync-received')
  assert.deepEqual(rootsOf(b), ['2'])
  assert.deepEqual(b.eventsOfType('peer-disconnected'), [])
})

test('the queue for a peer that does not read is limited, and the rest keeps its order', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const slow = await connectRoguePeer(t, testKeyPair(1), a)
  const incoming = await slow.incomingStream
  incoming.pause()
  await a.waitForConnect(slow)
  const message = padded(0, 4_096)
  const size = encodeSyncMessage(message).length
  for (let n = 0; n < 1_000; n += 1)
    a.transport.send(slow.id, { ...message, root: String(n) } as SyncMessage)
  const frames = lpStream(incoming)
  incoming.resume()
  const read: string[] = []
  const marker = setInterval(() => a.transport.send(slow.id, probe(-1)), 50)
  t.after(() => clearInterval(marker))
  for (;;) {
    const text = Buffer.from((await frames.read()).subarray()).toString('latin1')
    const found = /^.*?(?:buckets|probe).([0-9-]+)/s.exec(text)
    if (found?.[1] === '-1') break
    if (found?.[1]) read.push(found[1])
  }
  assert.ok(read.length * size > 2 ** 20, `${read.length} messages were kept`)
  assert.ok(read.length * size < 2 * 2 ** 20, `${read.length} messages were kept`)
  assert.deepEqual(
    read,
    read.map((_, n) => String(n)),
  )
})

test('an unknown message is ignored, and a frame above the limit ends only the stream', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const rude = await connectRoguePeer(t, testKeyPair(1), a)
  const stream = await rude.openStream()
  const frames = lpStream(stream)
  await frames.write(new Uint8Array([0xc1, 1, 2, 3]))
  await frames.write(encodeSyncMessage(probe(1)))
  await a.waitForEvent('sync-received')
  const closed = new Promise((resolve) => stream.addEventListener('close', resolve))
  await frames.write(new Uint8Array(70_000)).catch(() => undefined)
  await closed
  const again = lpStream(await rude.openStream())
  await again.write(encodeSyncMessage(probe(2)))
  await a.waitForEvent('sync-received', () => true, 2)
  assert.deepEqual(rootsOf(a), ['1', '2'])
  assert.deepEqual(a.eventsOfType('peer-disconnected'), [])
})

test('a node asked for a sign of life answers, and both exchange their digests', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  a.transport.setDigest('00112233445566ff')
  const asking = await connectRoguePeer(t, testKeyPair(1), a)
  const answers = lpStream(await asking.incomingStream)
  const frames = lpStream(await asking.openStream())
  const ping = [1, 0xab, 0xcd, 0, 0, 0, 0, 0, 0x12]
  // Messages that are too long or cut short are invalid.
  for (const wrong of [[], [1], ping.slice(1), [...ping, 0]])
    await frames.write(Uint8Array.from(wrong))
  await frames.write(Uint8Array.from(ping))
  const { root } = await a.waitForEvent('digest-received')
  assert.equal(root, 'abcd000000000012')
  assert.equal(a.eventsOfType('digest-received').length, 1)
  for (;;) {
    // The node asks as well, because it has received nothing for long.
    const [kind, ...sent] = (await answers.read()).subarray()
    assert.deepEqual(sent, [0x00, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0xff])
    if (kind === 0) return
  }
})

test('a watched peer that falls silent is overdue within seconds', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const mute = await connectRoguePeer(t, testKeyPair(1), a)
  await a.waitForConnect(mute)
  a.transport.setWantedPeers([{ id: mute.id, addresses: [], watched: true }])
  await a.waitForEvent('peer-overdue', ({ peer }) => peer === mute.id)
})
