/** Tests which reports about other hosts a node believes after it has been away itself. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Entry } from '../../../src/core/records/record.ts'
import { claimOf, nodesInOrder, recordOf, type Specimen } from '../specimens.ts'
import { type Host, Table } from './harness.ts'

const [a, b, c, d] = nodesInOrder(4) as [Specimen, Specimen, Specimen, Specimen]
const routed = [`172.16.8.0/22 via ${b.nextHop.text}`]
const turned = ['172.16.8.0/22']

/** Creates a host that knows b, c and d, and has just connected to c. No dial to b has a result yet. */
function returned(): [Table, Host] {
  const table = new Table()
  table.answers = () => 'unknown'
  const host = table.running(a)
  table.pass(3_000)
  host.receive(b.seal(recordOf(b, { claims: [claimOf('172.16.8.0/22')] })))
  host.receive(c.seal(recordOf(c)), d.seal(recordOf(d)))
  host.push({ type: 'peer-connected', peer: c.id, address: c.nextHop.text })
  table.settle()
  assert.deepEqual(host.routes, routed)
  return [table, host]
}

/** The records in which c and d report b. The host has their first ones. */
function reports(seqno = 2): Entry[] {
  const observed = [{ node: b.id, incarnation: 1, observer: 1, state: 'host-down' }] as const
  const version = { incarnation: 1, seqno }
  return [c, d].map((watcher) => watcher.seal(recordOf(watcher, { version, observed })))
}

function compare(host: Host, entries: readonly Entry[]): void {
  const carried = entries.map((entry) => ({ entry, remainMs: Number.POSITIVE_INFINITY }))
  const message = { type: 'delta', carried, want: [], last: true } as const
  host.push({ type: 'sync-received', peer: c.id, message })
}

describe('a node that has returned', () => {
  it('keeps a reported route although the reports come late, until its own dial finds silence', () => {
    const [table, host] = returned()
    compare(host, [])
    table.pass(40_000)
    compare(host, reports())
    table.settle()
    assert.deepEqual(host.routes, routed)
    table.answers = () => 'silent'
    table.pass(10_000)
    assert.deepEqual(host.routes, turned)
  })

  it('keeps it while its dials prove nothing, but not for ever', () => {
    const [table, host] = returned()
    compare(host, reports())
    table.pass(60_000)
    assert.ok(host.of('probe-peer').filter(({ peer }) => peer === b.id).length > 5)
    assert.deepEqual(host.routes, routed)
    table.pass(60_000)
    assert.deepEqual(host.routes, turned)
  })

  it('believes at once what it sees being published', () => {
    const [table, host] = returned()
    host.receive(...reports())
    table.settle()
    assert.deepEqual(host.routes, turned)
  })

  it('doubts gossip after a version that it missed, and gossip that repeats a report', () => {
    const [table, host] = returned()
    host.receive(...reports(3), ...reports(4))
    table.settle()
    assert.deepEqual(host.routes, routed)
  })

  it('asks a reported node for heartbeats, so that it notices if that dies before it answers', () => {
    const [table, host] = returned()
    // These are between the host and b on the ring.
    const others = nodesInOrder(24).filter(({ id }) => ![a, b, c, d].some((one) => one.id === id))
    host.receive(...others.map((other) => other.seal(recordOf(other))))
    const isWatched = () =>
      host
        .of('connect')
        .at(-1)
        ?.peers.some(({ id, watched }) => id === b.id && watched)
    table.pass(1_000)
    assert.equal(isWatched(), false)
    compare(host, reports())
    table.pass(1_000)
    assert.equal(isWatched(), true)
  })
})
