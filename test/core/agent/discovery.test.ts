import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Neighbour } from '../../../src/core/event.ts'
import { nodeOf } from '../specimens.ts'
import { type Host, Table } from './harness.ts'

const a = nodeOf(1)
const b = nodeOf(2)
const neighbour: Neighbour = { address: '10.0.1.9', port: 7871 }

const receive = (host: Host, ...neighbours: readonly Neighbour[]) =>
  host.push({ type: 'neighbours-found', neighbours })

const inSync = (host: Host) => host.notes('in-sync').map(({ by }) => by)
const sought = (host: Host) =>
  host.of('seek').map(({ neighbours }) => neighbours.map(({ address }) => address))

describe('an agent that looks for others on its LAN', () => {
  it('claims alone if nobody is heard within three seconds, and reports no problem', () => {
    const table = new Table()
    const host = table.host(a, { discovers: true }).start()
    table.pass(2_900)
    assert.deepEqual(host.claims, [])
    table.pass(1_000)
    assert.deepEqual(inSync(host), ['nobody-heard'])
    assert.deepEqual(host.agent.view().problems, [])
  })

  it('dials every agent that it hears at once, and waits no longer than for a seed', () => {
    const table = new Table()
    const host = table.host(a, { discovers: true }).start()
    table.pass(1_000)
    receive(host, neighbour)
    table.pass(28_000)
    assert.deepEqual(sought(host), [['10.0.1.9']])
    assert.deepEqual(host.claims, [])
    table.pass(2_000)
    assert.deepEqual(inSync(host), ['timeout'])
  })

  it('is not delayed by one whose handshake fails', () => {
    const table = new Table()
    const host = table.host(a, { discovers: true }).start()
    table.settle()
    receive(host, neighbour)
    const report = {
      code: 'handshake-failed',
      subject: '10.0.1.9',
      reason: '',
      active: true,
    } as const
    host.push({ type: 'problem-reported', report: { ...report, heard: true } })
    table.pass(4_000)
    assert.deepEqual(host.claims.length, 1)
    const codes = host.agent.view().problems.map(({ code }) => code)
    assert.ok(codes.includes('handshake-failed') && !codes.includes('join-held'), `${codes}`)
  })

  it('joins through the first agent that connects', () => {
    const table = new Table()
    const peer = table.running(b)
    table.pass(1_000)
    const host = table.host(a, { discovers: true }).start()
    table.settle()
    table.connect(host, peer)
    table.pass(1_000)
    assert.deepEqual(inSync(host), ['peer'])
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
  })

  it('ignores cluster members, and gives strangers time to join by themselves', () => {
    const table = new Table()
    const host = table.running(a, { discovers: true })
    const peer = table.running(b)
    table.connect(host, peer)
    table.pass(15_000)
    const member = { address: b.nextHop.text, port: 7946 }
    const { length } = host.of('seek')
    receive(host, member, neighbour)
    table.pass(4_900)
    assert.equal(host.of('seek').length, length)
    table.pass(6_000)
    assert.deepEqual(sought(host).at(-1), ['10.0.1.9'])
    receive(host, member)
    table.settle()
    assert.deepEqual(sought(host).at(-1), [], 'who is gone is not dialled from that moment on')
    assert.equal(host.agent.view().discovery?.heard, 1)
  })

  it('that has seeds waits for them as long as usual', () => {
    const table = new Table()
    const host = table.host(a, { discovers: true, seeded: true }).start()
    table.pass(29_000)
    assert.deepEqual(host.claims, [])
    table.pass(1_500)
    assert.deepEqual(inSync(host), ['timeout'])
  })
})
