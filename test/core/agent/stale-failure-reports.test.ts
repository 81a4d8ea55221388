/** Tests which reports about other hosts a node believes after it has been away itself. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import { makeClaim, makeRecord, type NodeFixture, nodesInIdOrder } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]
const routed = [`172.16.8.0/22 via ${b.nextHop.text}`]
const turned = ['172.16.8.0/22']

/** Creates a host that knows b, c and d, and has just connected to c. No dial to b has a result yet. */
function returned(): [TestCluster, TestHost] {
  const cluster = new TestCluster()
  cluster.dialOutcome = () => 'unknown'
  const host = cluster.startHost(a)
  cluster.advance(3_000)
  host.receive(b.signer(makeRecord(b, { claims: [makeClaim('172.16.8.0/22')] })))
  host.receive(c.signer(makeRecord(c)), d.signer(makeRecord(d)))
  host.push({ type: 'peer-connected', peer: c.id, address: c.nextHop.text })
  cluster.settle()
  assert.deepEqual(host.routes, routed)
  return [cluster, host]
}

/** The records in which c and d report b. The host has their first ones. */
function reports(seqno = 2): SignedEntry[] {
  const observed = [{ node: b.id, incarnation: 1, observer: 1, state: 'host-down' }] as const
  const version = { incarnation: 1, seqno }
  return [c, d].map((watcher) => watcher.signer(makeRecord(watcher, { version, observed })))
}

function compare(host: TestHost, entries: readonly SignedEntry[]): void {
  const carried = entries.map((entry) => ({ entry, remainMs: Number.POSITIVE_INFINITY }))
  const message = { type: 'delta', carried, want: [], last: true } as const
  host.push({ type: 'sync-received', peer: c.id, message })
}

describe('a node that has returned', () => {
  it('keeps a reported route although the reports come late, until its own dial finds silence', () => {
    const [cluster, host] = returned()
    compare(host, [])
    cluster.advance(40_000)
    compare(host, reports())
    cluster.settle()
    assert.deepEqual(host.routes, routed)
    cluster.dialOutcome = () => 'silent'
    cluster.advance(10_000)
    assert.deepEqual(host.routes, turned)
  })

  it('keeps it while its dials prove nothing, but not for ever', () => {
    const [cluster, host] = returned()
    compare(host, reports())
    cluster.advance(60_000)
    assert.ok(host.effectsOfType('probe-peer').filter(({ peer }) => peer === b.id).length > 5)
    assert.deepEqual(host.routes, routed)
    cluster.advance(60_000)
    assert.deepEqual(host.routes, turned)
  })

  it('believes at once what it sees being published', () => {
    const [cluster, host] = returned()
    host.receive(...reports())
    cluster.settle()
    assert.deepEqual(host.routes, turned)
  })

  it('doubts gossip after a version that it missed, and gossip that repeats a report', () => {
    const [cluster, host] = returned()
    host.receive(...reports(3), ...reports(4))
    cluster.settle()
    assert.deepEqual(host.routes, routed)
  })

  it('asks a reported node for heartbeats, so that it notices if that dies before it answers', () => {
    const [cluster, host] = returned()
    // These are between the host and b on the ring.
    const others = nodesInIdOrder(24).filter(({ id }) => ![a, b, c, d].some((one) => one.id === id))
    host.receive(...others.map((other) => other.signer(makeRecord(other))))
    const isWatched = () =>
      host
        .effectsOfType('connect')
        .at(-1)
        ?.peers.some(({ id, watched }) => id === b.id && watched)
    cluster.advance(1_000)
    assert.equal(isWatched(), false)
    compare(host, reports())
    cluster.advance(1_000)
    assert.equal(isWatched(), true)
  })
})

it('a node that has stayed doubts the reports with which lost nodes return', () => {
  const [cluster, host] = returned()
  cluster.advance(130_000)
  const about = (node: NodeFixture, observer: number) =>
    ({ node: node.id, incarnation: 1, observer, state: 'host-down' }) as const
  host.receive(
    b.signer(
      makeRecord(b, {
        claims: [makeClaim('172.16.8.0/22')],
        version: { incarnation: 1, seqno: 2 },
        observed: [about(c, 1), about(d, 1)],
      }),
    ),
  )
  const returning = { version: { incarnation: 2, seqno: 5 }, observed: [about(b, 2)] }
  compare(
    host,
    [c, d].map((node) => node.signer(makeRecord(node, returning))),
  )
  cluster.settle()
  assert.deepEqual(host.routes, routed)
  cluster.dialOutcome = () => 'silent'
  cluster.advance(15_000)
  assert.deepEqual(host.routes, turned)
})

it('the return of another node does not prolong the doubt about a host', () => {
  const [cluster, host] = returned()
  compare(host, reports())
  cluster.advance(100_000)
  const [e, f] = nodesInIdOrder(6).filter((node) => ![a, b, c, d].some(({ id }) => id === node.id))
  assert.ok(e && f)
  const observed = [{ node: e.id, incarnation: 1, observer: 1, state: 'agent-down' }] as const
  host.receive(e.signer(makeRecord(e)), f.signer(makeRecord(f, { observed })))
  const returning = makeRecord(e, {
    version: { incarnation: 2, seqno: 1 },
    observed: [{ node: f.id, incarnation: 1, observer: 2, state: 'host-down' }],
  })
  host.receive(e.signer(returning))
  cluster.advance(10_000)
  assert.deepEqual(host.routes, routed)
  cluster.advance(15_000)
  assert.deepEqual(host.routes, turned)
})
