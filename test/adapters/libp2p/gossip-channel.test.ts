import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeEnvelope, encodeEnvelope } from '../../../src/wire/body.ts'
import { connectRoguePeer } from './rogue-peer.ts'
import {
  keyPairsInIdOrder,
  publishUntilGossipArrives,
  startTestNode,
  type TestNode,
  testKeyPair,
} from './test-nodes.ts'

async function line(t: import('node:test').TestContext): Promise<[TestNode, TestNode, TestNode]> {
  const [first, second, third] = keyPairsInIdOrder(3)
  const a = await startTestNode(t, first!)
  const b = await startTestNode(t, second!, { seeds: [`127.0.0.1:${a.port}`] })
  const c = await startTestNode(t, third!, { seeds: [`127.0.0.1:${b.port}`] })
  await publishUntilGossipArrives(a, b, c)
  return [a, b, c]
}

const seqnosOf = (each: TestNode, origin: TestNode): number[] =>
  each
    .eventsOfType('gossip-received')
    .filter(({ entry }) => entry.body.origin === origin.id)
    .map(({ entry }) => entry.body.version.seqno)
    .filter((seqno) => seqno < 1_000_000)

test('only entries that the core accepted are forwarded', async (t) => {
  const [a, b, c] = await line(t)
  const verdicts = { 1: 'reject', 2: 'ignore', 3: 'accept', 4: 'reject', 5: 'accept' } as const
  b.validateGossip = ({ entry }) => verdicts[entry.body.version.seqno as 1] ?? 'accept'
  for (const seqno of [1, 2, 3, 4, 5]) a.transport.publish(a.makeSignedRecord(seqno))
  await c.until(() => seqnosOf(c, a).includes(5), 'the last entry')
  assert.deepEqual(seqnosOf(b, a), [1, 2, 3, 4, 5])
  assert.deepEqual(seqnosOf(c, a), [3, 5])
})

test('an entry is forwarded when its verdict comes late', async (t) => {
  const [a, b, c] = await line(t)
  b.validateGossip = () => undefined
  a.transport.publish(a.makeSignedRecord(1))
  const { id, from } = await b.waitForEvent(
    'gossip-received',
    ({ entry }) => entry.body.version.seqno === 1,
  )
  assert.equal(from, a.id)
  assert.deepEqual(seqnosOf(c, a), [])
  b.transport.reportVerdict(id, 'accept')
  await c.until(() => seqnosOf(c, a).includes(1), 'the entry')
  b.transport.reportVerdict(id, 'reject')
  b.transport.reportVerdict(123_456_789, 'accept')
})

test("an entry arrives as it was sent, with its sender's signature", async (t) => {
  const [a, b] = await line(t)
  const sent = a.makeSignedRecord(7, 'the name')
  a.transport.publish(sent)
  const { entry } = await b.waitForEvent(
    'gossip-received',
    (event) => event.entry.hash === sent.hash,
  )
  assert.deepEqual(entry.body, sent.body)
  assert.deepEqual(Buffer.from(entry.envelope), Buffer.from(sent.envelope))
})

test('malformed bytes and forged entries never reach the core, and close no connection', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const bad = await connectRoguePeer(t, testKeyPair(1), a)
  await a.waitForConnect(bad)
  await publishUntilGossipArrives(bad, a)
  const envelope = decodeEnvelope(bad.makeSignedRecord(1).envelope)
  const forged = encodeEnvelope({ ...envelope, publicKey: testKeyPair(2).publicKey })
  const torn = bad.makeSignedRecord(2).envelope.subarray(0, 100)
  const long = new Uint8Array(20_000)
  for (const bytes of [forged, torn, long, new Uint8Array(0), new Uint8Array([0xc1])]) {
    await bad.publishBytes(bytes)
  }
  bad.transport.publish(bad.makeSignedRecord(3))
  await a.until(() => seqnosOf(a, bad).includes(3), 'the entry after them')
  assert.deepEqual(seqnosOf(a, bad), [3])
  assert.deepEqual(a.eventsOfType('peer-disconnected'), [])
})

test('a suspended peer does not delay gossip with others', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const suspended = await connectRoguePeer(t, testKeyPair(1), a, 'mute')
  const { unansweredStreams } = suspended
  await suspended.incomingStream
  const b = await startTestNode(t, testKeyPair(2), { seeds: [`127.0.0.1:${a.port}`] })
  await publishUntilGossipArrives(a, b)
  assert.ok(unansweredStreams.length > 0, 'a speaks to the suspended one')
  assert.ok(
    unansweredStreams.every(({ status }) => status === 'open'),
    'and still waits for its answer',
  )
})

test('a record reaches a peer that gossip does not reach yet, and no other peer twice', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  const b = await startTestNode(t, testKeyPair(1), { seeds: [`127.0.0.1:${a.port}`] })
  const deltas = () =>
    a
      .eventsOfType('sync-received')
      .flatMap(({ message }) => (message.type === 'delta' ? message : []))
      .map(({ carried, last }) => ({ seqno: carried[0]?.entry.body.version.seqno, last }))
  // The first event of a connection comes before gossipsub has exchanged subscriptions.
  await b.waitForConnect(a)
  b.transport.publish(b.makeSignedRecord(1))
  await a.until(() => deltas().length + seqnosOf(a, b).length > 0, 'the first record')
  assert.ok(deltas().every(({ seqno, last }) => seqno === 1 && !last))

  await Promise.all([publishUntilGossipArrives(a, b), publishUntilGossipArrives(b, a)])
  const { messages } = b.traffic.sync.sent.delta
  b.transport.publish(b.makeSignedRecord(2))
  await a.until(() => seqnosOf(a, b).includes(2), 'the second record')
  assert.equal(b.traffic.sync.sent.delta.messages, messages)
})

test('publishing without connections is silent', async (t) => {
  const a = await startTestNode(t, testKeyPair(0))
  a.transport.publish(a.makeSignedRecord(1))
  a.transport.publish(a.makeSignedRecord(1))
  const b = await startTestNode(t, testKeyPair(1), { seeds: [`127.0.0.1:${a.port}`] })
  await publishUntilGossipArrives(a, b)
  assert.deepEqual(seqnosOf(b, a), [])
})

test('sent and received messages are counted, whatever happens to them', async (t) => {
  const [first, second] = keyPairsInIdOrder(2)
  const a = await startTestNode(t, first!)
  const b = await startTestNode(t, second!, { seeds: [`127.0.0.1:${a.port}`] })
  await publishUntilGossipArrives(a, b)
  const verdicts = { ...b.traffic.verdicts }
  const { sent } = a.traffic.gossip
  const { received } = b.traffic.gossip
  const before = { sent: { ...sent }, received: { ...received } }
  b.validateGossip = ({ entry }) => (entry.body.version.seqno === 1 ? 'accept' : 'reject')
  const entries = [a.makeSignedRecord(1), a.makeSignedRecord(2)]
  for (const entry of entries) a.transport.publish(entry)
  await b.until(() => seqnosOf(b, a).length === 2, 'both')
  a.transport.send(b.id, { type: 'probe', root: '0123456789abcdef' })
  await b.waitForEvent('sync-received', ({ message }) => message.type === 'probe')
  const bytes = entries.reduce((sum, { envelope }) => sum + envelope.length, 0)
  assert.equal(b.traffic.verdicts.accept - verdicts.accept, 1)
  assert.equal(b.traffic.verdicts.reject - verdicts.reject, 1)
  assert.deepEqual(
    [received.messages - before.received.messages, received.bytes - before.received.bytes],
    [2, bytes],
  )
  assert.deepEqual(
    [sent.messages - before.sent.messages, sent.bytes - before.sent.bytes],
    [2, bytes],
  )
  assert.deepEqual(b.traffic.sync.received.probe, a.traffic.sync.sent.probe)
  assert.equal(b.traffic.sync.received.probe.messages, 1)
  a.transport.send(testKeyPair(9).id, { type: 'probe', root: '0123456789abcdef' })
  assert.equal(a.traffic.sync.sent.probe.messages, 1, 'to nobody is not sent')
})
