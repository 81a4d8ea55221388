/** Tests probes with real sockets on the loopback interface. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { until } from '../../../simulations/lab/poll.ts'
import { UdpProbeSender } from '../../../src/adapters/host/udp-probe-sender.ts'
import type { ProbeEvent } from '../../../src/ports/probes.ts'
import { parseAddressOrThrow, testNode } from '../../core/fixtures.ts'

const loopback = parseAddressOrThrow('127.0.0.1')

/** Sends one probe to a socket of the test. With `isTaken`, that socket has the agent's port. */
async function sent(t: TestContext, isTaken = false) {
  const other = createSocket('udp4').bind(0, loopback.text)
  await once(other, 'listening')
  const { port } = other.address()
  const events: ProbeEvent[] = []
  const probes = new UdpProbeSender(isTaken ? port : 0, (event) => events.push(event))
  t.after(() => {
    probes.stop()
    other.close()
  })
  const send = () =>
    probes.send({
      node: testNode(1).id,
      test: 7,
      from: loopback,
      to: loopback,
      port,
      sizes: [1_400],
    })
  send()
  return { other, events, send }
}

test('only the echo of a real probe counts', async (t) => {
  const { other, events } = await sent(t)
  const [probe, { port }] = await once(other, 'message')
  assert.equal(probe.length, 1_400 - 28)
  const echo = Buffer.from(probe.subarray(0, 32)).fill(2, 0, 1)
  for (let at = 2; at < 32; at += 1) {
    other.send(Buffer.from(echo).fill(echo.readUInt8(at) ^ 1, at, at + 1), port, loopback.text)
    other.send(echo.subarray(0, at), port, loopback.text)
  }
  for (const data of [echo, probe]) other.send(data, port, loopback.text)
  const [answer] = await once(other, 'message')
  assert.deepEqual(answer, echo)
  assert.deepEqual(
    events.map((event) => ({ ...event, rttMs: 0 })),
    [{ type: 'probe-echoed', test: 7, size: 1_400, rttMs: 0 }],
  )
})

test('a port that is taken is reported', async (t) => {
  const { events, send } = await sent(t, true)
  const event = await until('it is reported', () => {
    send()
    return events[0]
  })
  assert.match('error' in event ? event.error : '', /EADDRINUSE/)
})

test('a backlog that may have overflowed the socket is reported, and a burst is not', async (t) => {
  const { other, events } = await sent(t)
  const [probe, { port }] = await once(other, 'message')
  // Another process sends while this one cannot read.
  const flood = (count: number) =>
    execFileSync(process.execPath, [
      '--eval',
      `const socket = dgram.createSocket('udp4')
      const next = (left) => left ? socket.send(Buffer.alloc(1372), ${port}, '127.0.0.1', () => next(left - 1)) : socket.close()
      next(${count})`,
    ])
  for (let round = 0; round < 4; round += 1) {
    flood(20)
    other.send(probe, port, loopback.text)
    await once(other, 'message')
    await setImmediate()
  }
  assert.equal(events.length, 0)
  flood(10_000)
  assert.deepEqual(await until('it is reported', () => events[0]), { type: 'probes-overrun' })
})
