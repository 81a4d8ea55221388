/** Tests claims that pretend to be older: nodes believe whoever saw otherwise for long. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { earliestValidTimestampMs } from '../../../src/core/claims/prefix-ownership.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { recordLimits } from '../../../src/core/records/record.ts'
import {
  makeClaim,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const minute = 60_000
/** Long enough to decide a contest: one minute, and the time until all have published what they saw. */
const decidedMs = 75_000

const earliest = { used: true, confirmedAtMs: earliestValidTimestampMs + 1 }

/** Creates hosts that joined one after another and have held their subnets for `heldMs`. */
function cluster(
  testCluster: TestCluster,
  nodes: readonly NodeFixture[],
  heldMs: number,
): TestHost[] {
  const hosts: TestHost[] = []
  for (const node of nodes) {
    const host = testCluster.startHost(node, { hasSeeds: hosts.length > 0 })
    for (const other of hosts) testCluster.connect(host, other)
    hosts.push(host)
    testCluster.advance(2_000)
  }
  testCluster.advance(heldMs)
  return hosts
}

const stranger = testNode(900)
const strangers = (count: number): NodeFixture[] =>
  Array.from({ length: count }, (_, index) => testNode(901 + index))

/** Claims the subnet of `victim` with a false time. */
const thief = (node: NodeFixture, victim: TestHost) =>
  node.signer(
    makeRecord(node, {
      claims: [makeClaim(victim.claims[0] ?? '', earliest)],
      witnessed: [{ prefix: parsePrefixOrThrow(victim.claims[0] ?? ''), holder: node.id }],
    }),
  )

const subnetAt = (index: number): string => `172.${20 + (index >> 6)}.${(index & 63) * 4}.0/22`

const winnerOf = (host: TestHost, prefix: string): NodeId | undefined =>
  host.agent
    .view()
    .claims.find(({ claim, standing }) => claim.prefix.text === prefix && standing === 'winner')
    ?.origin

const stateOf = (hosts: readonly TestHost[]) =>
  hosts.map(({ claims, routes, routeChanges }) => ({ claims, routes, writes: routeChanges.length }))

const problemsOf = (host: TestHost): string[] => host.agent.view().problems.map(({ code }) => code)

describe('a claim that pretends to be first', () => {
  it('takes nothing from a holder that had routes for a minute', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(4), minute)
    const [victim] = hosts as [TestHost]
    const before = stateOf(hosts)
    for (const host of hosts) host.receive(thief(stranger, victim))
    for (let checks = 0; checks < 10; checks += 1) {
      testCluster.advance(minute / 2)
      assert.deepEqual(stateOf(hosts), before, `after ${(checks + 1) * 30} s`)
    }
    const [note] = hosts[1]?.notes('claim-contested') ?? []
    assert.equal(note?.rival, stranger.id)
    assert.equal(note?.holder, victim.node.id)
    assert.ok(problemsOf(hosts[2] as TestHost).includes('claim-contested'))
  })

  it('takes nothing from a holder whose agent is down either', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(4), minute)
    const [victim, ...others] = hosts as [TestHost, ...TestHost[]]
    for (const other of others) testCluster.cutLink(victim, other)
    for (const host of others) host.receive(thief(stranger, victim))
    testCluster.advance(2 * minute)
    const subnet = victim.claims
    victim.restart({ hasSeeds: true })
    for (const other of others) testCluster.connect(victim, other)
    testCluster.advance(5_000)
    for (const host of hosts) host.receive(thief(stranger, victim))
    testCluster.advance(3 * minute)
    assert.deepEqual(victim.claims, subnet)
    for (const host of hosts) assert.equal(winnerOf(host, subnet[0] ?? ''), victim.node.id)
  })

  it('is made known to the holder as ended, before the witnesses fall silent', () => {
    const testCluster = new TestCluster()
    const [victim, witness] = cluster(testCluster, nodesInIdOrder(3), minute) as [
      TestHost,
      TestHost,
    ]
    const claim = thief(stranger, victim)
    witness.receive(claim)
    testCluster.advance(decidedMs)
    witness.command({ type: 'evict', node: stranger.id })
    testCluster.advance(2 * minute)
    const { effects = [] } =
      witness.steps.find((step) =>
        step.effects.some((each) => each.type === 'note' && each.note.code === 'node-evicted'),
      ) ?? {}
    const reported = effects.flatMap((each) =>
      each.type === 'send' && each.message.type === 'delta'
        ? each.message.carried.map(({ entry: { body } }) => [each.peer, body.kind, body.origin])
        : [],
    )
    assert.deepEqual(reported, [[victim.node.id, 'tombstone', stranger.id]])
  })

  it('takes nothing even if others support it, while those are fewer than the hosts', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(5), minute)
    const [victim] = hosts as [TestHost]
    const before = stateOf(hosts)
    const prefix = parsePrefixOrThrow(victim.claims[0] ?? '')
    const friends = strangers(3).map((node) =>
      node.signer(makeRecord(node, { witnessed: [{ prefix, holder: stranger.id }] })),
    )
    for (const host of hosts) host.receive(...friends, thief(stranger, victim))
    testCluster.advance(5 * minute)
    // Any of them may be a host, but only hosts have routes.
    assert.deepEqual(stateOf(hosts), before)
  })

  it('takes nothing after all agents were restarted, one after another', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(3), minute)
    const [victim] = hosts as [TestHost]
    const held = victim.claims
    for (const host of hosts) {
      host.restart({ hasSeeds: true })
      for (const other of hosts) if (other !== host) testCluster.connect(host, other)
      testCluster.advance(1_000)
    }
    for (const host of hosts) host.receive(thief(stranger, victim))
    testCluster.advance(3 * minute)
    assert.deepEqual(victim.claims, held)
  })

  it('costs each host few records, however often it changes', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(4), minute)
    const published = () =>
      hosts.reduce((sum, host) => sum + host.effectsOfType('publish').length, 0)
    const before = published()
    for (let seqno = 1; seqno <= 120; seqno += 1) {
      const victim = hosts[seqno % hosts.length] as TestHost
      const { body } = thief(stranger, victim)
      const entry = stranger.signer({ ...body, version: { incarnation: 1, seqno } })
      for (const host of hosts) host.receive(entry)
      testCluster.advance(500)
    }
    const each = (published() - before) / hosts.length
    assert.ok(each <= 8, `${each} records of each host in a minute`)
  })

  it('is no longer reported or contested once it is withdrawn', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(3), minute)
    const [victim] = hosts as [TestHost]
    const entry = thief(stranger, victim)
    for (const host of hosts) host.receive(entry)
    testCluster.advance(minute)
    const gone = stranger.signer({
      ...entry.body,
      claims: [],
      version: { incarnation: 1, seqno: 2 },
    })
    for (const host of hosts) host.receive(gone)
    testCluster.advance(minute)
    for (const host of hosts) {
      assert.ok(!problemsOf(host).includes('claim-contested'))
      assert.deepEqual(host.agent.view().own.witnessed, [])
    }
    const counted = hosts.map((host) => host.effectsOfType('publish').length)
    testCluster.advance(5 * minute)
    assert.deepEqual(
      hosts.map((host) => host.effectsOfType('publish').length),
      counted,
    )
  })

  it('takes a subnet that nobody had seen held for long', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(3), 0)
    const newest = hosts.at(-1) as TestHost
    const held = newest.claims[0] ?? ''
    for (const host of hosts) host.receive(thief(stranger, newest))
    testCluster.advance(3_000)
    assert.equal(winnerOf(newest, held), stranger.id)
    assert.notEqual(newest.claims[0], held)
  })

  it('takes no further subnets either if it claims more than a record can hold', () => {
    const testCluster = new TestCluster()
    const [one, two] = cluster(testCluster, nodesInIdOrder(2), 0) as [TestHost, TestHost]
    const count = recordLimits.witnessed + 8
    const subnets = Array.from({ length: count }, (_, index) => subnetAt(index))
    const holders = Array.from({ length: count }, (_, index) => testNode(1_000 + index))
    const thieves = Array.from({ length: count }, (_, index) => testNode(2_000 + index))
    const reported = (nodes: readonly NodeFixture[], more: object) =>
      nodes.map((node, index) =>
        node.signer(makeRecord(node, { claims: [makeClaim(subnets[index] ?? '', more)] })),
      )
    for (const host of [one, two]) host.receive(...reported(holders, {}))
    testCluster.advance(2 * minute)
    for (const host of [one, two]) host.receive(...reported(thieves, earliest))
    testCluster.advance(2 * minute)
    for (const host of [one, two]) {
      assert.equal(host.agent.view().own.witnessed.length, recordLimits.witnessed)
      subnets.forEach((subnet, index) => {
        assert.equal(winnerOf(host, subnet), holders[index]?.id, subnet)
      })
    }
  })
})

describe('two clusters that never met', () => {
  function joined(sizes: readonly [number, number], heldMs: number) {
    const testCluster = new TestCluster()
    const nodes = nodesInIdOrder(sizes[0] + sizes[1])
    const halves = [nodes.slice(0, sizes[0]), nodes.slice(sizes[0])].map((half) =>
      cluster(testCluster, half, heldMs),
    ) as [TestHost[], TestHost[]]
    const contested = halves[1].map(({ claims }) => claims[0] ?? '')
    testCluster.advance(minute)
    testCluster.connectAll()
    testCluster.advance(decidedMs)
    const hosts = halves.flat()
    const winners = hosts.map((host) => contested.map((prefix) => winnerOf(host, prefix)))
    for (const each of winners) assert.deepEqual(each, winners[0])
    const all = hosts.map(({ claims }) => claims[0])
    assert.equal(new Set(all).size, hosts.length, `distinct subnets: ${all.join(' ')}`)
    assert.equal(new Set(hosts.map((host) => host.agent.view().root)).size, 1)
    for (const host of hosts) {
      assert.equal(host.routes.length, hosts.length - 1)
      assert.ok(host.agent.view().convergence.converged)
      assert.deepEqual(host.agent.view().own.witnessed, [])
    }
    return { halves, contested, winners: winners[0] ?? [] }
  }

  it('keep the subnets of the larger one, even if the smaller one is older', () => {
    const { halves, winners } = joined([2, 3], minute)
    const larger = new Set(halves[1].map(({ node }) => node.id))
    assert.ok(winners.every((winner) => winner && larger.has(winner)))
  })

  it('keep the subnets of the older one if both are equally large', () => {
    const { halves, winners } = joined([3, 3], minute)
    const older = new Set(halves[0].map(({ node }) => node.id))
    assert.ok(winners.every((winner) => winner && older.has(winner)))
  })

  it('agree within seconds if both are young', () => {
    const testCluster = new TestCluster()
    const nodes = nodesInIdOrder(4)
    const one = cluster(testCluster, nodes.slice(0, 2), 0)
    const two = cluster(testCluster, nodes.slice(2), 0)
    testCluster.connectAll()
    testCluster.advance(5_000)
    assert.equal(new Set([...one, ...two].map(({ claims }) => claims[0])).size, 4)
  })
})

describe('the two sides of a partition', () => {
  it('that accepted newcomers agree within seconds on the claim that most others saw', () => {
    const testCluster = new TestCluster()
    const hosts = cluster(testCluster, nodesInIdOrder(7), minute)
    const sides: [TestHost[], TestHost[]] = [hosts.slice(0, 2), hosts.slice(2)]
    for (const a of sides[0]) for (const b of sides[1]) testCluster.cutLink(a, b)
    // The newcomer on the smaller side is older.
    const [ofFew, ofMany] = sides.map((side, index) => {
      const newcomer = testCluster.startHost(testNode(50 + index), { hasSeeds: true })
      for (const host of side) testCluster.connect(newcomer, host)
      testCluster.advance(2_000)
      side.push(newcomer)
      return newcomer
    }) as [TestHost, TestHost]
    testCluster.advance(2 * minute)
    const [subnet = ''] = ofMany.claims
    assert.deepEqual(ofFew.claims, [subnet])
    testCluster.connectAll()
    testCluster.advance(4_000)
    for (const host of sides.flat()) assert.equal(winnerOf(host, subnet), ofMany.node.id)
    assert.deepEqual(ofMany.claims, [subnet])
    assert.notDeepEqual(ofFew.claims, [subnet])
  })
})
