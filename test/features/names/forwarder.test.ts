/** Tests failover between resolvers, which are sockets on loopback addresses. */

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { it, type TestContext } from 'node:test'
import packet, { type Packet } from 'dns-packet'
import { until } from '../../../simulations/lab/poll.ts'
import { rcode, rcodeOf } from '../../../src/features/names/message.ts'
import { Forwarder } from '../../../src/features/names/resolver/forwarder.ts'
import { findFreePort } from '../../adapters/free-port.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'

const query = packet.encode({ id: 7, questions: [{ type: 'A', name: 'example.test' }] })

/** Responses that do not belong to the query. */
const faults: Readonly<Record<string, (id: number) => Packet>> = {
  'wrong id': (id) => ({ id: id ^ 1 }),
  'another name': () => ({ questions: [{ type: 'A', name: 'other.test' }] }),
  'another type': () => ({ questions: [{ type: 'MX', name: 'example.test' }] }),
  'no question': () => ({ questions: [] }),
  'an echo': () => ({ type: 'query' }),
}

/** A number is the code of the response. `closed`: nothing listens. `slow`: it answers only probes. */
type Manner = number | 'silent' | 'slow' | 'closed' | keyof typeof faults

async function withResolvers(t: TestContext, manners: Manner[], options = {}) {
  const clock = new FakeClock()
  const port = await findFreePort()
  const forwarder = new Forwarder(clock, port)
  const addresses = manners.map((_, at) => `127.0.53.${at + 1}`)
  const asked: number[] = []
  const ids: number[] = []
  for (const [at, address] of addresses.entries()) {
    const socket = createSocket('udp4')
    socket.on('message', (bytes, from) => {
      const { id = 0, questions = [] } = packet.decode(bytes)
      const manner = manners[at] ?? 'silent'
      const isProbe = questions[0]?.type === 'NS'
      if (!isProbe) asked.push(at)
      if (!isProbe) ids.push(id)
      if (manner === 'silent' || (manner === 'slow' && !isProbe)) return
      const more = typeof manner === 'number' ? { flags: manner } : faults[manner]?.(id)
      const response = packet.encode({ type: 'response', id, questions, ...more })
      socket.send(response, from.port, from.address)
    })
    if (manners[at] !== 'closed') await once(socket.bind(port, address), 'listening')
    t.after(() => socket.close())
  }
  // Ends the queries that are still open.
  t.after(() => clock.advance(60_000))
  const upstream = { servers: addresses, ...options }
  const follow = () => forwarder.findDown(upstream)
  follow()
  const ask = async (client = 'client') => {
    const response = await forwarder.forward({ bytes: query, client, transport: 'udp' }, upstream)
    if (response) assert.equal(response.readUInt16BE(0), 7)
    return response && rcodeOf(response)
  }
  const received = (count: number) =>
    until('it is asked', () => asked.length >= count, 10_000, { pauseMs: 0 })
  const usable = (count: number) =>
    until('it is probed', () => addresses.length - follow().length === count)
  return { clock, asked, ids, ask, received, usable }
}

it('takes a missing name for an answer, and asks nobody else', async (t) => {
  const { ask, asked } = await withResolvers(t, [rcode.nxDomain, rcode.noError])
  assert.equal(await ask(), rcode.nxDomain)
  assert.deepEqual(asked, [0])
})

it("does not pass the client's id on", async (t) => {
  const { ask, ids } = await withResolvers(t, [rcode.noError])
  for (let count = 0; count < 8; count += 1) await ask()
  assert.ok(new Set(ids).size > 4)
})

for (const manner of ['closed', rcode.servFail, rcode.refused] as const) {
  it(`asks the next resolver at once after ${manner}`, async (t) => {
    const { ask } = await withResolvers(t, [manner, rcode.noError])
    assert.equal(await ask(), rcode.noError)
  })
}

for (const manner of Object.keys(faults)) {
  it(`takes no response with ${manner}`, async (t) => {
    const { ask, clock, received } = await withResolvers(t, [manner, rcode.nxDomain])
    const waiting = ask()
    await received(1)
    await clock.advance(1_000)
    assert.equal(await waiting, rcode.nxDomain)
  })
}

it('asks the next after a second of silence, and first until a probe is answered', async (t) => {
  const manners: Manner[] = ['silent', rcode.noError]
  const { ask, asked, clock, received, usable } = await withResolvers(t, manners)
  const waiting = ask()
  await received(1)
  await clock.advance(1_000)
  assert.equal(await waiting, rcode.noError)
  await clock.advance(3_000)
  await usable(1)
  assert.equal(await ask(), rcode.noError)
  manners[0] = rcode.nxDomain
  await clock.advance(5_000)
  await usable(2)
  assert.equal(await ask(), rcode.nxDomain)
  assert.deepEqual(asked, [0, 1, 1, 0])
})

it("gives each resolver the time of resolv.conf's timeout", async (t) => {
  const { ask, asked, clock, received } = await withResolvers(t, ['slow', 'slow'], {
    timeoutMs: 9_000,
  })
  const started = clock.now()
  const endedAt = ask().then(() => clock.now())
  await received(1)
  await clock.advance(8_999)
  assert.deepEqual(asked, [0])
  await clock.advance(1)
  await received(2)
  await clock.advance(8_999)
  await clock.advance(1)
  assert.equal((await endedAt) - started, 18_000)
})

it('keeps a resolver first that is slow with one name', async (t) => {
  const manners: Manner[] = ['slow', rcode.noError]
  const { ask, clock, received } = await withResolvers(t, manners)
  const waiting = ask()
  await received(1)
  manners[0] = rcode.nxDomain
  await clock.advance(1_000)
  assert.equal(await waiting, rcode.noError)
  assert.equal(await ask(), rcode.nxDomain)
})

it('fails none of 100 queries a second while the first resolver is silent', async (t) => {
  const { ask, clock } = await withResolvers(t, ['silent', rcode.noError])
  const codes: Promise<number | undefined>[] = []
  for (let at = 0; at < 600; at += 1) {
    codes.push(ask())
    await clock.advance(10)
    // Virtual time must not outrun the sockets.
    if (at >= 100) await codes[at - 100]
  }
  assert.deepEqual(new Set(await Promise.all(codes)), new Set([rcode.noError]))
})

it('passes a failure on if no resolver knows better', async (t) => {
  const { ask } = await withResolvers(t, ['closed', rcode.refused])
  assert.equal(await ask(), rcode.refused)
})

it('at the limit, ends the oldest query of the greediest client, and none of any other', async (t) => {
  const { ask, clock } = await withResolvers(t, ['silent'])
  const ended: string[] = []
  const greedy = Array.from({ length: 1_025 }, (_, at) => `greedy ${at}`)
  const open = ['modest 0', ...greedy, 'modest 1'].map(async (each) => {
    await ask(each.split(' ')[0])
    ended.push(each)
  })
  await clock.advance(3_999)
  assert.deepEqual(ended, greedy.slice(0, 3))
  await clock.advance(1)
  await Promise.all(open)
})
