/** Tests failover between resolvers, which are sockets on loopback addresses. */

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { it, type TestContext } from 'node:test'
import packet from 'dns-packet'
import { Forwarder } from '../../../src/adapters/dns/forwarder.ts'
import { rcode, rcodeOf } from '../../../src/adapters/dns/message.ts'
import { freePort } from '../free-port.ts'
import { FakeClock } from '../libp2p/fake-clock.ts'

const query = packet.encode({ id: 7, questions: [{ type: 'A', name: 'example.test' }] })

/** `closed`: nothing listens. A number is the code of the response. */
type Manner = number | 'silent' | 'closed' | 'wrong id'

async function withResolvers(t: TestContext, manners: readonly Manner[]) {
  const [clock, port] = [new FakeClock(), await freePort()]
  const forwarder = new Forwarder(clock, port)
  const addresses = manners.map((_, at) => `127.0.53.${at + 1}`)
  const asked: number[] = []
  const sockets = manners.map(() => createSocket('udp4'))
  for (const [at, socket] of sockets.entries()) {
    const manner = manners[at]
    socket.on('message', (_, from) => {
      asked.push(at)
      const header = typeof manner === 'number' ? { id: 7, flags: manner } : { id: 8 }
      if (manner !== 'silent')
        socket.send(packet.encode({ type: 'response', ...header }), from.port, from.address)
    })
    if (manner !== 'closed') await once(socket.bind(port, addresses[at]), 'listening')
    t.after(() => socket.close())
  }
  t.after(() => forwarder.close())
  forwarder.resolvers = addresses
  const ask = async (client = 'client') => {
    const response = await forwarder.forward(query, client, 'udp')
    return response && rcodeOf(response)
  }
  const heard = (at: number) => once(sockets[at] ?? assert.fail(), 'message')
  return { clock, asked, ask, heard }
}

it('takes a missing name for an answer, and asks nobody else', async (t) => {
  const { ask, asked } = await withResolvers(t, [rcode.nxDomain, rcode.noError])
  assert.equal(await ask(), rcode.nxDomain)
  assert.deepEqual(asked, [0])
})

for (const manner of ['closed', rcode.servFail, rcode.refused] as const) {
  it(`asks the next resolver at once after ${manner}`, async (t) => {
    const { ask } = await withResolvers(t, [manner, rcode.noError])
    assert.equal(await ask(), rcode.noError)
  })
}

for (const manner of ['silent', 'wrong id'] as const) {
  it(`asks the next after a second of ${manner}, and first for half a minute`, async (t) => {
    const { ask, asked, clock, heard } = await withResolvers(t, [manner, rcode.noError])
    const waiting = ask()
    await heard(0)
    await clock.advance(1_000)
    assert.equal(await waiting, rcode.noError)
    await clock.advance(3_000)
    assert.equal(await ask(), rcode.noError)
    await clock.advance(30_000)
    void ask()
    await heard(0)
    assert.deepEqual(asked, [0, 1, 1, 0])
  })
}

it('passes a failure on if no resolver knows better', async (t) => {
  const { ask } = await withResolvers(t, ['closed', rcode.refused])
  assert.equal(await ask(), rcode.refused)
})

it('limits the open queries of one client, and serves others meanwhile', async (t) => {
  const { ask, clock } = await withResolvers(t, ['silent'])
  const ended: string[] = []
  const open = [...Array.from({ length: 129 }, () => 'greedy'), 'modest'].map(async (client) => {
    await ask(client)
    ended.push(client)
  })
  await clock.advance(3_999)
  assert.deepEqual(ended, ['greedy'])
  await clock.advance(1)
  await Promise.all(open)
})
