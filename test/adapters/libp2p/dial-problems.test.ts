import assert from 'node:assert/strict'
import { type AddressInfo, createServer } from 'node:net'
import { suite, test } from 'node:test'
import type { ProblemReport } from '../../../src/core/vocabulary/event.ts'
import type { LogNote } from '../../../src/core/vocabulary/note.ts'
import { CodedError } from '../../../src/ports/errors.ts'
import { describe } from '../../all-features.ts'
import { findFreePort } from '../free-port.ts'
import { keyPairsInIdOrder, startTestNode, TestNode, testKeyPair } from './test-nodes.ts'

const keyA = new Uint8Array(32).fill(1)
const keyB = new Uint8Array(32).fill(2)
const keyNames = new Map([
  [undefined, 'no key'],
  [keyA, 'the key'],
  [keyB, 'another key'],
])

// These tests mostly wait for handshakes to time out.
suite('troubles', { concurrency: 8 }, () => {
  for (const [ours, theirs] of [
    [keyB, keyA],
    [undefined, keyA],
    [keyA, undefined],
  ] as const) {
    test(`${keyNames.get(ours)} against ${keyNames.get(theirs)}: no peer, one trouble`, async (t) => {
      const a = await startTestNode(t, testKeyPair(0), {
        clusterKeys: () => (theirs ? [theirs] : []),
      })
      const seed = `127.0.0.1:${a.port}`
      const b = await startTestNode(t, testKeyPair(1), {
        clusterKeys: () => (ours ? [ours] : []),
        seeds: [seed],
      })
      const { report } = await b.waitForEvent('problem-reported')
      assert.equal(report.code, 'handshake-failed')
      assert.equal(report.subject, seed)
      assert.equal(report.active, true)
      assert.match(report.reason, /cluster key/)
      assert.equal(report.keysDiffer, true)
      assert.deepEqual(
        [...a.eventsOfType('peer-connected'), ...b.eventsOfType('peer-connected')],
        [],
      )
      assert.equal(b.eventsOfType('problem-reported').length, 1)
    })
  }

  test('nodes with one cluster key connect', async (t) => {
    const [low, high] = keyPairsInIdOrder(2)
    const a = await startTestNode(t, low!, { clusterKeys: () => [keyA] })
    const b = await startTestNode(t, high!, {
      clusterKeys: () => [keyA],
      seeds: [`127.0.0.1:${a.port}`],
    })
    await Promise.all([a.waitForConnect(b), b.waitForConnect(a)])
  })

  test('nodes of two clusters do not become peers', async (t) => {
    const a = await startTestNode(t, testKeyPair(0), { cluster: 'one' })
    const b = await startTestNode(t, testKeyPair(1), {
      cluster: 'two',
      seeds: [`127.0.0.1:${a.port}`],
    })
    const isReported = ({ report }: { report: ProblemReport }) =>
      /another cluster/.test(report.reason)
    const { report } = await b.waitForEvent('problem-reported', isReported)
    assert.equal(report.code, 'handshake-failed')
    assert.deepEqual([...a.eventsOfType('peer-connected'), ...b.eventsOfType('peer-connected')], [])
  })

  test('a seed that refuses is reported once, and again when it works', async (t) => {
    const [low, high] = keyPairsInIdOrder(2)
    const port = await findFreePort()
    const seed = `127.0.0.1:${port}`
    const b = await startTestNode(t, high!, { seeds: [seed] })
    const { report } = await b.waitForEvent('problem-reported')
    assert.equal(report.code, 'seed-unreachable')
    assert.equal(report.subject, seed)
    assert.match(report.reason, /refused/)
    const a = await startTestNode(t, low!, { port })
    await b.waitForConnect(a)
    const over = await b.waitForEvent('problem-reported', () => true, 2)
    assert.deepEqual(over.report, { ...report, active: false })
  })

  test("a seed's name without addresses is reported, and looked up again until it has some", async (t) => {
    const [low, high] = keyPairsInIdOrder(2)
    const a = await startTestNode(t, low!)
    let addresses: string[] | undefined
    const b = await startTestNode(t, high!, {
      seeds: [`nowhere:${a.port}`],
      lookUp: async () => {
        if (addresses) return addresses
        throw Object.assign(new Error('getaddrinfo'), { code: 'ENOTFOUND' })
      },
    })
    const { report } = await b.waitForEvent('problem-reported')
    assert.equal(report.code, 'seed-unresolvable')
    assert.match(report.reason, /nowhere does not exist/)
    addresses = ['127.0.0.1']
    await b.waitForConnect(a)
    await b.waitForEvent('problem-reported', (event) => !event.report.active)
  })

  test('a slow handshake is reported, and then its result', async (t) => {
    const server = createServer((socket) => {
      socket.on('error', () => undefined)
      const timer = setTimeout(() => socket.destroy(), 3_500)
      socket.on('close', () => clearTimeout(timer))
    })
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    t.after(() => server.close())
    const { port } = server.address() as AddressInfo
    const a = await startTestNode(t, testKeyPair(0), { seeds: [`127.0.0.1:${port}`] })
    await a.waitForEvent('problem-reported', () => true, 2)
    const [long, failed] = a.eventsOfType('problem-reported').map(({ report }) => report)
    assert.match(long?.reason ?? '', /has not answered the handshake yet/)
    assert.doesNotMatch(failed?.reason ?? '', /has not answered the handshake yet/)
    assert.deepEqual({ ...failed, reason: '' }, { ...long, reason: '' })
  })

  for (const key of [undefined, keyA]) {
    test(`a timeout blames no key, with ${keyNames.get(key)}`, async (t) => {
      const server = createServer((socket) => socket.on('error', () => undefined).resume())
      await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
      t.after(() => server.close())
      const seeds = [`127.0.0.1:${(server.address() as AddressInfo).port}`]
      const a = await startTestNode(t, testKeyPair(0), {
        seeds,
        clusterKeys: () => (key ? [key] : []),
      })
      await a.waitForEvent('problem-reported', () => true, 2)
      const notes = a.eventsOfType('problem-reported').map(({ report }) => report)
      assert.match(notes[1]?.reason ?? '', /timed out/)
      for (const note of [...notes, { code: 'join-held', seeds } as const]) {
        const { message, fix } = describe(note as LogNote)
        assert.doesNotMatch(`${message} ${fix}`, /key/)
      }
    })
  }

  test('if all seeds are this node itself, that is reported once', async (t) => {
    const port = await findFreePort()
    // 127.0.0.1 is an address of this host. The node finds out that 127.0.0.2 leads to itself only by dialling it.
    const a = await startTestNode(t, testKeyPair(0), {
      port,
      listen: ['0.0.0.0'],
      seeds: [`127.0.0.1:${port}`, `127.0.0.2:${port}`],
    })
    await a.waitForEvent('seeds-are-self')
    const b = await startTestNode(t, testKeyPair(1), { seeds: [`127.0.0.1:${port}`] })
    await b.waitForConnect(a)
    assert.equal(a.eventsOfType('seeds-are-self').length, 1)
    assert.deepEqual(a.eventsOfType('problem-reported'), [])
  })

  test('with another seed beside its own address, a node does not think that it is alone', async (t) => {
    const [low, high] = keyPairsInIdOrder(2)
    const port = await findFreePort()
    const other = await findFreePort()
    const a = await startTestNode(t, low!, {
      port,
      seeds: [`127.0.0.1:${port}`, `127.0.0.1:${other}`],
    })
    await a.waitForEvent('problem-reported')
    assert.deepEqual(a.eventsOfType('seeds-are-self'), [])
    const b = await startTestNode(t, high!, { port: other })
    await a.waitForConnect(b)
  })

  test('a port in use fails the start and says what to do', async (t) => {
    const server = createServer()
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    t.after(() => server.close())
    const taken = server.address()
    assert.ok(taken && typeof taken === 'object')
    const node = new TestNode(testKeyPair(0), taken.port)
    await assert.rejects(node.start(), (error) => {
      assert.ok(error instanceof CodedError)
      assert.equal(error.code, 'listen-failed')
      assert.match(error.message, new RegExp(`127\\.0\\.0\\.1, port ${taken.port}.*taken`))
      return true
    })
  })

  test('an address that the host does not have fails the start', async () => {
    const node = new TestNode(testKeyPair(0), await findFreePort(), { listen: ['192.0.2.1'] })
    await assert.rejects(node.start(), /no such address/)
  })

  test('a node that listens on both families can be reached through both', async (t) => {
    const [low, high] = keyPairsInIdOrder(2)
    const a = await startTestNode(t, low!, { listen: ['0.0.0.0', '::'] })
    const b = await startTestNode(t, high!, { seeds: [`[::1]:${a.port}`] })
    const { address } = await b.waitForConnect(a)
    assert.equal(address, `[::1]:${a.port}`)
  })
})
