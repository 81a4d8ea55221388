/** Tests how nodes end: by leaving, by eviction, or because another one runs with their identity. */

import assert from 'node:assert/strict'
import { describe, it, mock } from 'node:test'
import {
  createTombstoneFor as endOf,
  isRecord,
  versionNumberLimits,
} from '../../../src/core/records/record.ts'
import type { CommandResult } from '../../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import { decodeAndVerifyEntry } from '../../../src/wire/codec.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]

/** Creates hosts that know each other. The first has subnet 0, the second subnet 1, and so on. */
function cluster(
  nodes: readonly NodeFixture[],
  options: TestHostOptions = {},
): { cluster: TestCluster; hosts: TestHost[] } {
  const testCluster = new TestCluster()
  const hosts: TestHost[] = []
  for (const node of nodes) {
    hosts.push(testCluster.startHost(node, { hasSeeds: hosts.length > 0, ...options }))
    testCluster.connectAll()
    testCluster.advance(3_000)
  }
  assert.deepEqual(
    hosts.map(({ claims }) => claims),
    hosts.map((_, index) => [`172.16.${index * 4}.0/22`]),
  )
  return { cluster: testCluster, hosts }
}

function asked(
  testCluster: TestCluster,
  host: TestHost,
  command: AgentCommand,
): CommandResult | undefined {
  const id = host.command(command)
  testCluster.settle()
  return host.replies.get(id)
}

const codeOf = (result: CommandResult | undefined) =>
  result?.ok === false ? result.code : (result?.ok ?? 'no answer')

describe('a node that leaves', () => {
  it('frees its subnet at once, removes its routes everywhere, and ends with 0', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    assert.equal(codeOf(asked(table, second, { type: 'leave' })), true)
    assert.equal(second.exitCode, 0)
    assert.deepEqual(second.routes, [])
    assert.ok(!second.kernel.dump().addresses.some(({ address }) => address.text === '172.16.4.1'))
    for (const stayer of [first, third]) {
      assert.equal(stayer.routes.length, 1)
      assert.deepEqual(
        stayer.notes('node-left').map(({ name }) => name),
        [b.name],
      )
      const { tombstones, fences } = stayer.agent.view()
      assert.deepEqual([tombstones, fences], [1, 1])
    }
    const next = table.startHost(d, { hasSeeds: true })
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(next.claims, ['172.16.4.0/22'])
    assert.equal(next.agent.view().own.claims[0]?.fence, 1)
  })

  it('may return like a new node', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    asked(table, second, { type: 'leave' })
    table.advance(1_000)
    second.restart()
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(second.claims, ['172.16.4.0/22'])
    assert.equal(second.agent.view().own.claims[0]?.fence, 1)
    assert.deepEqual(first.routes, [`172.16.4.0/22 via ${b.nextHop.text}`])
    assert.equal(first.agent.view().tombstones, 0)
  })

  it('and returned agrees with the others after any number of restarts', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    asked(table, second, { type: 'leave' })
    for (let times = 0; times < 3; times += 1) {
      table.advance(1_000)
      second.restart()
      table.connectAll()
      table.advance(10_000)
      assert.equal(second.agent.view().root, first.agent.view().root, `restart ${times}`)
      assert.ok(second.agent.view().convergence.converged)
    }
  })

  it('answers commands that still arrive', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [, second] = hosts as [TestHost, TestHost]
    const announced = second.command({
      type: 'announce',
      prefix: parsePrefixOrThrow('192.168.1.0/24'),
    })
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.2.0/24') })
    const left = second.command({ type: 'leave' })
    second.deliveryFaults = { batch: true }
    const late = second.command({ type: 'resync' })
    table.settle()
    assert.equal(codeOf(second.replies.get(left)), true)
    assert.equal(codeOf(second.replies.get(late)), 'left')
    assert.notEqual(codeOf(second.replies.get(announced)), 'no answer')
    assert.equal(second.replies.size, 4)
  })

  it('does not wait for ever for a kernel that does not answer', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [, second] = hosts as [TestHost, TestHost]
    second.isKernelStalled = true
    const id = second.command({ type: 'leave' })
    table.advance(4_999)
    assert.equal(second.exitCode, undefined)
    table.advance(1)
    assert.equal(second.exitCode, 0)
    assert.equal(codeOf(second.replies.get(id)), true)
  })

  it('repeats its farewell until a peer has it', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    // Only the other end notices, so what the leaver sends is lost.
    const push = mock.method(second, 'push', () => second)
    table.disconnect(first, second)
    push.mock.restore()
    const id = second.command({ type: 'leave' })
    table.advance(700)
    assert.deepEqual([second.replies.has(id), second.exitCode], [false, undefined])
    table.connect(first, second)
    table.advance(500)
    assert.equal(first.notes('node-left').length, 1)
    assert.deepEqual([codeOf(second.replies.get(id)), second.exitCode], [true, 0])
  })

  it('waits 2 s at the most for peers that do not answer', () => {
    const { cluster: table, hosts } = cluster([a])
    const [host] = hosts as [TestHost]
    host.push({ type: 'peer-connected', peer: b.id, address: b.nextHop.text })
    host.command({ type: 'leave' })
    table.advance(1_999)
    assert.equal(host.exitCode, undefined)
    assert.equal(
      host.effectsOfType('send').filter(({ message }) => message.type === 'delta').length,
      4,
    )
    table.advance(1)
    assert.equal(host.exitCode, 0)
  })

  it('before it has joined leaves nothing behind and confuses nobody', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a, { hasSeeds: true })
    assert.equal(codeOf(asked(testCluster, host, { type: 'leave' })), true)
    assert.equal(host.exitCode, 0)
  })

  it('is remembered for the retention time, and its fence for ever', () => {
    const { cluster: table, hosts } = cluster([a, b, c], { timing: { tombstoneMs: 60_000 } })
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    asked(table, second, { type: 'leave' })
    table.advance(59_000)
    assert.deepEqual([first.agent.view().tombstones, third.agent.view().tombstones], [1, 1])
    table.advance(2_000)
    for (const stayer of [first, third]) {
      const { tombstones, fences } = stayer.agent.view()
      assert.deepEqual([tombstones, fences], [0, 1])
    }
    assert.equal(first.agent.view().root, third.agent.view().root)
  })
})

/** A lost node may still answer for this long. */
const minute = 60_000

describe('an eviction', () => {
  it('of a connected node is refused', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first] = hosts as [TestHost]
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: b.name })), 'node-alive')
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: b.id })), 'node-alive')
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: a.name })), 'is-self')
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: 'nobody' })), 'unknown-node')
  })

  it('frees the subnet of a missing node for the next one', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    table.cutLink(first, second)
    table.cutLink(third, second)
    table.advance(minute)
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: b.name })), true)
    table.advance(11_000)
    assert.deepEqual(
      third.notes('node-evicted').map(({ name, author }) => [name, author]),
      [[b.name, a.id]],
    )
    assert.ok(!third.routes.some((route) => route.startsWith('172.16.4.0')))
    const next = table.startHost(d, { hasSeeds: true })
    table.connect(next, first)
    table.advance(3_000)
    assert.deepEqual(next.claims, ['172.16.4.0/22'])
    // The evicted node returns. It lost its subnet, whatever its claim says, and gives way once others had time to
    // object.
    table.connect(second, third)
    table.advance(5_000)
    assert.deepEqual(next.claims, ['172.16.4.0/22'])
    assert.ok(third.routes.includes(`172.16.4.0/22 via ${d.nextHop.text}`))
    table.advance(minute)
    assert.deepEqual(next.claims, ['172.16.4.0/22'])
    assert.deepEqual(second.claims, ['172.16.12.0/22'])
    assert.ok(second.notes('missed-by-others').length > 0, 'it answers')
    assert.equal(second.notes('claim-lost').length, 1)
  })

  it('of a node that was just lost waits for a minute, in which it keeps its subnet and may return', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    table.cutLink(first, second)
    table.cutLink(third, second)
    table.advance(20_000)
    const id = first.command({ type: 'evict', node: b.name })
    table.settle()
    assert.equal(
      first.replies.get(id)?.message,
      `${b.name} is evicted in 40 s, unless it answers first`,
    )
    const pending = (host: TestHost) =>
      host.agent.view().problems.flatMap((note) => (note.code === 'eviction-pending' ? [note] : []))
    for (const host of [first, third]) {
      assert.deepEqual(
        pending(host).map(({ node, author, inMs }) => [node, author, inMs]),
        [[b.id, a.id, 40_000]],
      )
    }
    table.advance(39_000)
    second.restart()
    table.connectAll()
    table.advance(2 * minute)
    for (const host of hosts) {
      assert.deepEqual(pending(host), [])
      assert.equal(host.routes.filter((route) => route.includes(' via ')).length, 2)
      assert.equal(host.agent.view().root, first.agent.view().root)
    }
    // Nobody evicts a node that answered, however late the eviction is repeated.
    assert.deepEqual(second.claims, ['172.16.4.0/22'])
    assert.equal(first.agent.view().fences, 0)
  })

  it('takes effect after that minute, on all nodes', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    table.cutLink(first, second)
    table.cutLink(third, second)
    asked(table, first, { type: 'evict', node: b.name })
    table.advance(minute - 1_000)
    for (const host of [first, third]) assert.equal(host.routes.length, 2)
    table.advance(2_000)
    for (const host of [first, third]) {
      assert.equal(host.routes.length, 1)
      assert.equal(host.agent.view().fences, 1)
      assert.ok(!host.agent.view().problems.some(({ code }) => code === 'eviction-pending'))
    }
  })

  it('is forwarded by nodes that never met the victim, and takes as long there', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    const far = testNode(300)
    const record = makeRecord(far, { claims: [makeClaim('172.16.40.0/22')] })
    for (const host of hosts) host.receive(far.signer(record))
    table.advance(1_000)
    const entry = c.signer(makeTombstone(record, c.id))
    const carried = [{ entry, remainMs: 1_000_000 }]
    first.push({
      type: 'sync-received',
      peer: testNode(999).id,
      message: { type: 'delta', carried, want: [], last: true },
    })
    table.advance(50_000)
    for (const host of [first, second]) {
      assert.equal(host.routes.length, 2)
      assert.ok(host.agent.view().problems.some(({ code }) => code === 'eviction-pending'))
    }
    // A newer record of the node itself settles the matter.
    far.signer(record)
    second.receive(far.signer({ ...record, version: { incarnation: 2, seqno: 1 } }))
    table.advance(2 * minute)
    for (const host of [first, second]) assert.equal(host.routes.length, 2)
  })

  it('after another costs its victim at most one record a second', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [, second] = hosts as [TestHost, TestHost]
    table.advance(minute)
    const before = second.effectsOfType('publish').length
    for (let round = 0; round < 500; round += 1) {
      const { entry } = second.stored.own
      assert.ok(entry && isRecord(entry))
      second.receive(c.signer(endOf(entry, { reason: 'evicted', author: c.id })))
      table.advance(20)
    }
    const published = second.effectsOfType('publish').length - before
    assert.ok(published > 0 && published <= 12, `${published} records in 10 s`)
    table.advance(minute)
    assert.deepEqual(second.claims, ['172.16.4.0/22'])
  })

  it('with the highest fence leaves a claim that everybody can read', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a)
    testCluster.advance(5_000)
    const [subnet = ''] = host.claims
    const top = makeRecord(c, { claims: [makeClaim(subnet, { fence: versionNumberLimits.fence })] })
    const known = [{ entry: c.signer(makeTombstone(top)), remainMs: 1_000_000 }]
    host.stored = { ...host.stored, known }
    host.restart()
    testCluster.advance(5_000)
    const { entry } = host.stored.own
    assert.ok(entry && decodeAndVerifyEntry(entry.envelope).ok)
    assert.deepEqual(host.claims, [subnet])
  })

  it('that is refuted in time leaves the subnet with its holder, at the raised fence', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    table.cutLink(first, second)
    table.advance(minute)
    assert.equal(codeOf(asked(table, first, { type: 'evict', node: b.name })), true)
    // The third host sees the victim alive, so it neither believes the eviction nor forwards it.
    assert.deepEqual(
      third.notes('eviction-refused').map(({ author }) => author),
      [a.id],
    )
    assert.equal(third.routes.length, 2)
    const bridges = second.desiredStates('bridge').length
    table.connect(first, second)
    table.advance(10_000)
    assert.deepEqual(second.claims, ['172.16.4.0/22'])
    assert.equal(second.agent.view().own.claims[0]?.fence, 1)
    assert.equal(second.notes('claim-lost').length, 0)
    // Its containers keep their gateway meanwhile.
    assert.equal(second.desiredStates('bridge').length, bridges)
    for (const host of hosts) {
      assert.equal(host.routes.length, 2)
      assert.equal(host.agent.view().root, first.agent.view().root)
    }
  })

  it('that was refuted is remembered for its fence', () => {
    const { cluster: table, hosts } = cluster([a, b, c])
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    table.cutLink(first, second)
    table.advance(minute)
    asked(table, first, { type: 'evict', node: b.name })
    table.connect(first, second)
    table.advance(10_000)
    for (const host of [second, third]) {
      host.restart({ hasSeeds: false })
      table.advance(1_000)
      assert.equal(host.agent.view().fences, 1, host.node.name)
    }
  })

  it('that was refuted leaves all in agreement, after any number of restarts', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first, second] = hosts as [TestHost, TestHost]
    table.cutLink(first, second)
    table.advance(minute)
    asked(table, first, { type: 'evict', node: b.name })
    table.connect(first, second)
    table.advance(10_000)
    for (let times = 0; times < 3; times += 1) {
      second.restart()
      table.connectAll()
      table.advance(10_000)
      assert.equal(second.agent.view().root, first.agent.view().root, `restart ${times}`)
      assert.deepEqual(second.claims, ['172.16.4.0/22'])
    }
  })
})

describe('two agents with one identity', () => {
  for (const older of ['first', 'second'] as const) {
    it(`do not outbid each other: the one that started later gives way (the older is the ${older})`, () => {
      const testCluster = new TestCluster()
      const witness = testCluster.startHost(c)
      const other = testCluster.startHost(d)
      testCluster.connect(witness, other)
      testCluster.advance(3_000)
      const one = testCluster.startHost(a, { hasSeeds: true, name: 'one' })
      testCluster.connect(one, witness)
      testCluster.advance(3_000)
      const claims = one.claims
      // A copied disk: the second host has the same store, and starts later or, by its clock, earlier.
      const wallOffsetMs = 1_700_000_000_000 + (older === 'first' ? 0 : -60_000)
      const snapshot = one.stored
      const twin = testCluster.startHost(a, { hasSeeds: true, snapshot, name: 'two', wallOffsetMs })
      testCluster.connect(twin, other)
      testCluster.advance(60_000)
      const [stayed, gave] = older === 'first' ? [one, twin] : [twin, one]
      assert.equal(gave.effectsOfType('go-online').at(-1)?.isOnline, false, 'the younger goes on')
      assert.equal(stayed.effectsOfType('go-online').at(-1)?.isOnline, true, 'the older gave way')
      assert.ok(gave.notes('duplicate-identity').some(({ yielding }) => yielding))
      const published = one.effectsOfType('publish').length + twin.effectsOfType('publish').length
      assert.ok(published < 20, `${published} publications`)
      assert.deepEqual(stayed.claims, claims)
      testCluster.advance(20_000)
      const seen = witness.agent.view().nodes.find(({ record }) => record.origin === a.id)
      assert.equal(seen?.record.name, stayed.agent.view().name)
    })
  }
})

describe('two different entries with one version', () => {
  it('are a problem until a minute has passed without them', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a)
    const send = (name: string, seqno: number) =>
      host.receive(b.signer(makeRecord(b, { name, version: { incarnation: 2, seqno } })))
    const isTwice = () => host.agent.view().problems.some(({ code }) => code === 'node-twice')
    send('one', 1)
    testCluster.advance(1_000)
    assert.ok(!isTwice())
    send('two', 1)
    testCluster.advance(50_000)
    assert.ok(isTwice())
    for (const name of ['one', 'two']) send(name, 2)
    testCluster.advance(50_000)
    assert.ok(isTwice(), 'again')
    testCluster.advance(11_000)
    assert.ok(!isTwice())
  })
})

describe("a node's own record, received from others,", () => {
  it('is not news to it', () => {
    const { cluster: table, hosts } = cluster([a, b])
    const [first] = hosts as [TestHost, TestHost]
    const { incarnation, own } = first.agent.view()
    const entry = first.stored.own.entry
    assert.ok(entry)
    first.receive(entry, a.signer(makeRecord(a, { ...own, version: { incarnation: 0, seqno: 9 } })))
    first.receive(a.signer(makeTombstone(makeRecord(a, { version: { incarnation: 0, seqno: 1 } }))))
    table.advance(1_000)
    assert.equal(first.agent.view().incarnation, incarnation)
    assert.deepEqual(first.notes('refuted'), [])
  })
})

for (const [what, name, endedMs] of [
  ['was set up anew', undefined, 30_000],
  ['lost its address to another one', 'other', 100_000],
] as const) {
  it(`a node whose host ${what} is reported with both names, and ended`, () => {
    const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]
    const testCluster = new TestCluster()
    const hosts = [a, b, c].map((node) => testCluster.startHost(node))
    const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
    testCluster.connectAll()
    testCluster.advance(20_000)
    const [lost] = second.claims
    for (const host of [first, third]) testCluster.disconnect(second, host)
    second.exitCode = 0
    const successor = { ...d, nextHop: b.nextHop, name: name ?? b.name }
    const anew = testCluster.startHost(successor, { hasSeeds: true })
    for (const host of [first, third]) testCluster.connect(anew, host)
    testCluster.advance(12_000)
    const reported = first.agent.view().problems.find(({ code }) => code === 'node-down')
    assert.ok(reported?.code === 'node-down' && reported.state === 'displaced')
    assert.deepEqual(
      [reported.name, reported.successorName, reported.at],
      [b.name, successor.name, b.nextHop.text],
    )
    assert.equal(
      first.agent.transportView.isDialableMember(b.id),
      false,
      'whoever has its address as a seed dials it',
    )
    const isEnded = () => first.agent.view().nodes.every(({ record }) => record.origin !== b.id)
    testCluster.advance(endedMs / 2 - 12_000)
    assert.equal(isEnded(), false)
    testCluster.advance(endedMs / 2)
    assert.ok(isEnded())
    assert.ok(!first.routes.some((route) => route.startsWith(lost ?? '')))
  })
}

it('nodes with the same name are distinguished by address, which commands accept', () => {
  const [first, second] = [a, b, c].map((node) => ({ ...node, name: 'localhost' })) as [
    NodeFixture,
    NodeFixture,
  ]
  const testCluster = new TestCluster()
  const host = testCluster.startHost(first)
  const lost = testCluster.startHost(second, { hasSeeds: true })
  testCluster.connectAll()
  testCluster.advance(5_000)
  testCluster.cutLink(host, lost)
  testCluster.advance(20_000)
  const [down] = host.agent.view().problems.filter(({ code }) => code === 'node-down')
  assert.equal(down?.code === 'node-down' && down.name, b.nextHop.text)
  assert.equal(
    codeOf(asked(testCluster, host, { type: 'evict', node: 'localhost' })),
    'ambiguous-node',
  )
  assert.equal(codeOf(asked(testCluster, host, { type: 'evict', node: b.nextHop.text })), true)
})

it('an eviction after a reinstall under the same name ends when its node answers from elsewhere', () => {
  const { cluster: table, hosts } = cluster([a, b, c])
  const [first, second, third] = hosts as [TestHost, TestHost, TestHost]
  const { own } = second.agent.view()
  second.kill()
  const anew = table.startHost({ ...d, nextHop: b.nextHop, name: b.name }, { hasSeeds: true })
  for (const host of [first, third]) table.connect(anew, host)
  table.advance(12_000)
  assert.ok(third.effectsOfType('publish').some(({ entry }) => entry.body.kind === 'tombstone'))
  third.receive(
    b.signer({
      ...own,
      version: { incarnation: 99, seqno: 1 },
      nextHops: [testNode(77).nextHop],
      addresses: [],
    }),
  )
  table.advance(30_000)
  for (const host of [first, third]) {
    assert.equal(host.agent.view().fences, 0, 'the eviction never takes effect')
    assert.ok(host.agent.view().nodes.some(({ record }) => record.origin === b.id))
  }
})

it('half of a cluster reclaims nothing and says so, until an eviction makes it the majority', () => {
  const { cluster: table, hosts } = cluster([a, b, c, d], { timing: { reclaimMs: 100_000 } })
  const [first] = hosts as [TestHost]
  for (const near of hosts.slice(0, 2)) for (const far of hosts.slice(2)) table.cutLink(near, far)
  table.advance(90_000)
  assert.deepEqual(first.problems('reclaim-held'), [])
  table.advance(200_000)
  const held = [c, d].sort((one, other) => (one.name < other.name ? -1 : 1))
  const names = held.map(({ name }) => name)
  const nodes = held.map(({ id }) => id)
  assert.deepEqual(first.problems('reclaim-held'), [
    { code: 'reclaim-held', names, nodes, living: 2, known: 4 },
  ])
  assert.equal(first.agent.view().nodes.length, 4)
  asked(table, first, { type: 'evict', node: c.name })
  table.advance(60_000)
  assert.deepEqual(first.agent.view().problems, [])
  assert.equal(first.agent.view().nodes.length, 2)
})
