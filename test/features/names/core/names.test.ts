/** Tests names in the whole agent: what it publishes, how often, and what it answers. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { toDnsNames } from '../../../../src/core/addresses/dns-names.ts'
import type { ResourceReconcileResult } from '../../../../src/core/kernel/resources.ts'
import {
  findContainerListHeader,
  type NodeRecord,
  recordLimits,
  recordUnlessTombstone,
} from '../../../../src/core/records/record.ts'
import { dnsNameListName } from '../../../../src/features/names/core/name-list.ts'
import { createStateMachine } from '../../../../src/features/names/core/names.ts'
import { dnsRedirectTable } from '../../../../src/features/names/core/table.ts'
import {
  formatAllocationResult,
  makeLeaseRequest,
} from '../../../core/addresses/allocator-fixture.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../../../core/agent/harness.ts'
import {
  makeClaim,
  makeListHeader,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from '../../../core/fixtures.ts'
import { readStoredListLines } from '../../../core/lists/stored-lines.ts'
import { lookUp } from '../files-in-memory.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]
const dns = { stateMachines: [createStateMachine], featureTables: [dnsRedirectTable] }

function started(options: TestHostOptions = dns): [TestCluster, TestHost] {
  const cluster = new TestCluster()
  const host = cluster.startHost(a, options)
  cluster.advance(5_000)
  return [cluster, host]
}

function run(cluster: TestCluster, host: TestHost, id: string, ...names: string[]): string {
  const request = { ...makeLeaseRequest(id, {}), naming: toDnsNames(names) }
  const asked = host.command({ type: 'allocate', request })
  cluster.settle()
  return formatAllocationResult(host.replies.get(asked))
}

const stop = (host: TestHost, id: string) =>
  host.command({
    type: 'release',
    attachment: makeLeaseRequest(id, {}).attachment,
    address: undefined,
  })

function resolved(host: TestHost, name: string, domain = '', turn = 0): readonly string[] {
  const found = lookUp(host, `${name}.starling.internal`, { domain, turn })
  return typeof found === 'string' ? [] : found
}

const nameOf = (host: TestHost, address: string) =>
  lookUp(host, `${address.split('.').reverse().join('.')}.in-addr.arpa`)

const published = (host: TestHost) =>
  recordUnlessTombstone(host.effectsOfType('publish').at(-1)?.entry)

const subnets = new Map([
  [b, '172.20.0.0/22'],
  [c, '172.21.0.0/22'],
])

const named = (list: string): Partial<NodeRecord> => ({
  lists: [makeListHeader(dnsNameListName, list)],
})

const listOf = (host: TestHost) => findContainerListHeader(published(host), dnsNameListName)

/** Lets the host receive a record of b or c. */
function publish(
  cluster: TestCluster,
  host: TestHost,
  node: NodeFixture,
  more: Partial<NodeRecord>,
  seqno = 1,
): void {
  const claims = [makeClaim(subnets.get(node) ?? '')]
  host.receive(
    node.signer(makeRecord(node, { claims, version: { incarnation: 1, seqno }, ...more })),
  )
  cluster.settle()
}

describe('a name', () => {
  it('reaches other nodes, outlasts a crash, and ends with its lease', () => {
    const [cluster, host] = started()
    const other = cluster.startHost(b, { ...dns, hasSeeds: true })
    cluster.connectAll()
    cluster.advance(5_000)
    const address = run(cluster, host, 'one', 'db', 'sql')
    assert.deepEqual(resolved(host, 'db'), [address], 'at once on its own host')
    cluster.advance(50)
    assert.deepEqual(resolved(other, 'sql'), [address])
    assert.equal(nameOf(other, address), 'db.starling.internal')
    host.restart()
    cluster.connectAll()
    cluster.advance(5_000)
    for (const each of [host, other]) assert.deepEqual(resolved(each, 'db'), [address])
    stop(host, 'one')
    cluster.advance(50)
    for (const each of [host, other]) assert.deepEqual(resolved(each, 'db'), [])
  })

  it('can come after the lease, and never goes to the next holder of the address', () => {
    const [cluster, host] = started()
    const address = parseAddressOrThrow(run(cluster, host, 'one'))
    const name = (id: string, names: string[]) => {
      const { attachment } = makeLeaseRequest(id, {})
      host.command({
        type: 'describe',
        attachment,
        address,
        details: { naming: { names, project: '' } },
      })
      cluster.settle()
    }
    name('earlier', ['wrong'])
    assert.equal(nameOf(host, address.text), 'unknown')
    name('one', ['late'])
    host.restart()
    cluster.advance(5_000)
    assert.deepEqual(resolved(host, 'late'), [address.text])
  })

  it('stays with the lease, and out of the record, if DNS is off', () => {
    const [cluster, host] = started({})
    run(cluster, host, 'one', 'db')
    cluster.advance(5_000)
    assert.deepEqual(host.agent.view().ipam.leases()[0]?.naming?.names, ['db'])
    assert.deepEqual(published(host)?.lists, [])
  })
})

describe('publishing', () => {
  it('sends a few changes at once, then five records a second, and ends with the last state', () => {
    const [cluster, host] = started()
    publish(cluster, host, b, {})
    run(cluster, host, 'first', 'first')
    cluster.advance(10_000)
    const before = host.effectsOfType('publish').length
    for (let count = 0; count < 100; count += 1) {
      run(cluster, host, `c${count}`, `c${count}`)
      cluster.advance(25)
      if (count === 4) assert.equal(host.effectsOfType('publish').length - before, 5)
    }
    cluster.advance(1_000)
    assert.equal(host.effectsOfType('publish').length - before, 18)
    assert.match(listOf(host)?.added ?? '', / c99$/m)
  })

  it('leaves the recent changes out of a record that would otherwise be refused', () => {
    const [cluster, host] = started({
      ...dns,
      software: 's'.repeat(recordLimits.recordBytes - 1_000),
    })
    for (let count = 0; count < 20; count += 1) run(cluster, host, `c${count}`, 'n'.repeat(60))
    cluster.advance(2_000)
    assert.ok(
      host
        .effectsOfType('publish')
        .every(({ entry }) => entry.envelope.length <= recordLimits.recordBytes),
    )
    assert.equal(published(host)?.claims[0]?.used, true)
    assert.ok(listOf(host)?.root)
    assert.equal(listOf(host)?.added, '')
  })

  it('in a large cluster, forwards 64 changed names a second, fewer long ones, and a new route at once', () => {
    const [cluster, host] = started()
    const others = nodesInIdOrder(44).filter((node) => node !== a)
    const receiveAll = (
      nodes: readonly NodeFixture[],
      seqno: number,
      more: Partial<NodeRecord>,
    ) => {
      const version = { incarnation: 1, seqno }
      host.receive(...nodes.map((node) => node.signer(makeRecord(node, { version, ...more }))))
      cluster.settle()
      return host
        .effectsOfType('verdict')
        .slice(-nodes.length)
        .filter(({ verdict }) => verdict === 'accept').length
    }
    receiveAll(others, 1, {})
    cluster.advance(2_000)
    assert.equal(receiveAll(others, 2, named('172.20.0.2 db')), 43)
    assert.equal(receiveAll(others, 3, named('172.20.0.3 db')), 21)
    assert.equal(receiveAll([b], 4, { extras: [parsePrefixOrThrow('10.9.0.0/16')] }), 1)
    cluster.advance(2_000)
    const long = named(`172.20.0.2 ${'n'.repeat(11_800)}`)
    assert.equal(
      receiveAll(
        others.filter((node) => node !== b),
        5,
        long,
      ),
      31,
    )
  })

  it('among 1,000 nodes, publishes a container a minute at once, although its list is long and others end', () => {
    const [cluster, host] = started()
    const others = nodesInIdOrder(1_000).filter((node) => node !== a)
    host.receive(...others.map((node) => node.signer(makeRecord(node, { addresses: [] }))))
    const long = (count: number) => `${'n'.repeat(55)}${count}`
    for (let count = 0; count < 160; count += 1) run(cluster, host, `c${count}`, long(count))
    cluster.advance(60_000)
    for (let minute = 0; minute < 4; minute += 1) {
      for (const ended of [minute, 10 + minute, 20 + minute]) {
        stop(host, `c${ended}`)
        cluster.advance(10_000)
      }
      run(cluster, host, `new${minute}`, long(1_000 + minute))
      cluster.advance(50)
      assert.ok(listOf(host)?.added.includes(long(1_000 + minute)), `minute ${minute}`)
      assert.ok(
        !readStoredListLines(host, host, dnsNameListName).some((line) =>
          line.endsWith(long(minute)),
        ),
      )
      cluster.advance(30_000)
    }
  })

  it("stores other nodes' records once a minute while only names change", () => {
    const [cluster, host] = started()
    publish(cluster, host, b, named('172.20.0.2 c1'))
    cluster.advance(5_000)
    const before = host.effectsOfType('persist-known').length
    for (let seqno = 2; seqno < 64; seqno += 1) {
      publish(cluster, host, b, named(`172.20.0.2 c${seqno}`), seqno)
      cluster.advance(1_000)
    }
    assert.equal(host.effectsOfType('persist-known').length - before, 1)
  })
})

describe('a lookup', () => {
  it('finds whole names only, on all nodes', () => {
    const [cluster, host] = started()
    publish(cluster, host, b, named('172.20.0.2 db2 adb db.x\n172.20.0.3 x db\n172.20.0.22 db'))
    publish(cluster, host, c, named('172.21.0.2 db'))
    assert.deepEqual(resolved(host, 'db'), ['172.20.0.22', '172.20.0.3', '172.21.0.2'])
    assert.deepEqual(resolved(host, '172.20.0.3'), [])
    assert.equal(nameOf(host, '172.20.0.2'), 'db2.starling.internal')
  })

  it("prefers the asker's project, and never looks into another", () => {
    const [cluster, host] = started()
    const names = ['2 db.shop', '3 db.blog', '4 cache', '5 cache.shop', '6 api.staging']
    publish(cluster, host, b, named(names.map((line) => `172.20.0.${line}`).join('\n')))
    for (const [name, project, ...last] of [
      ['db', 'shop', 2],
      ['db', 'blog', 3],
      ['db', 'wiki'],
      ['db', ''],
      ['db.shop', 'blog', 2],
      ['cache', 'shop', 5],
      ['cache', 'blog', 4],
      ['api', 'web.staging', 6],
    ] as const) {
      const expected = last.map((octet) => `172.20.0.${octet}`)
      assert.deepEqual(resolved(host, name, project), expected, `${name} from ${project}`)
    }
  })

  it('leaves out a host that is down or has left, but not one whose agent is down', () => {
    const [cluster, host] = started()
    publish(cluster, host, b, named('172.20.0.2 web db.shop'))
    host.push({ type: 'peer-connected', peer: c.id, address: c.nextHop.text })
    const report = (state: 'agent-down' | 'host-down', seqno: number) => {
      const observed = [{ node: b.id, incarnation: 1, observer: 1, state }]
      host.receive(d.signer(makeRecord(d, { observed, version: { incarnation: 1, seqno } })))
      publish(cluster, host, c, { observed, ...named('172.21.0.2 web db') }, seqno)
    }
    report('agent-down', 1)
    assert.deepEqual(resolved(host, 'web'), ['172.20.0.2', '172.21.0.2'])
    report('host-down', 2)
    // A node that has just connected first dials the host itself.
    host.push({ type: 'peer-probed', peer: b.id, answer: { type: 'silent' } })
    cluster.settle()
    assert.deepEqual(resolved(host, 'web'), ['172.21.0.2'])
    assert.deepEqual(resolved(host, 'db', 'shop'), [], 'the db outside the project is another')
    assert.equal(nameOf(host, '172.20.0.2'), 'unknown')
    assert.equal(lookUp(host, 'db', { domain: 'shop' }), 'missing')
    host.receive(c.signer(makeTombstone(makeRecord(c, { version: { incarnation: 1, seqno: 3 } }))))
    cluster.settle()
    assert.deepEqual(resolved(host, 'db'), [])
  })

  it('ignores addresses that are not routed to the node, and text that is no name', () => {
    const [cluster, host] = started()
    publish(cluster, host, c, {})
    const names = '192.0.2.1,172.21.0.2,172.20.0.2,x db \u001b[2J UP\nnonsense\n\n 172.20.0.3'
    publish(cluster, host, b, named(names))
    assert.deepEqual(resolved(host, 'db'), ['172.20.0.2'])
    assert.deepEqual(
      [...(host.agent.view().names?.all() ?? [])],
      [{ node: b.id, addresses: [parseAddressOrThrow('172.20.0.2')], names: ['db'] }],
    )
  })

  it('gives at most 128 containers, and others at the next turn', () => {
    const [cluster, host] = started()
    const many = (second: number) =>
      Array.from({ length: 200 }, (_, at) => `172.${second}.0.${at + 2} web`).join('\n')
    publish(cluster, host, b, named(many(20)))
    publish(cluster, host, c, named(many(21)))
    const [first = [], second = []] = [0, 1].map((turn) => resolved(host, 'web', '', turn))
    assert.equal(first.length, 128)
    assert.equal(new Set([...first, ...second]).size, 256)
  })
})

describe('convergence', () => {
  /** The peer agrees at first, and sends nothing by itself. */
  function agreed(): [TestCluster, TestHost, () => boolean] {
    const [cluster, host] = started()
    host.push({ type: 'peer-connected', peer: b.id, address: b.nextHop.text })
    publish(cluster, host, b, {})
    host.push({ type: 'digest-received', peer: b.id, root: host.agent.view().root })
    cluster.settle()
    return [cluster, host, () => host.agent.view().convergence.digestsEqual]
  }

  it('lasts while only names change, and ends with any other change', () => {
    const [cluster, host, isEqual] = agreed()
    publish(cluster, host, b, named('172.20.0.2 db'), 2)
    assert.ok(isEqual())
    publish(cluster, host, b, { extras: [parsePrefixOrThrow('10.9.0.0/16')] }, 3)
    assert.ok(!isEqual())
  })

  it('ends if changing names hide a difference for a minute, and the peer is asked before', () => {
    const [cluster, host, isEqual] = agreed()
    for (let seqno = 2; seqno < 602; seqno += 1) {
      assert.ok(isEqual())
      publish(cluster, host, b, named(`172.20.0.2 c${seqno}`), seqno)
      cluster.advance(100)
    }
    assert.ok(!isEqual())
    const probes = host.effectsOfType('send').filter(({ message }) => message.type === 'probe')
    // Anti-entropy accounts for about twelve, and comparing after each second for sixty.
    assert.ok(probes.length > 20 && probes.length < 60, `${probes.length} probes`)
  })
})

describe('the redirect', () => {
  it('counts as missing only if it was seen to be', () => {
    const [cluster, host] = started()
    host.push({ type: 'dns-listeners-changed', listeners: [] })
    const isMissingAfter = (outcome: ResourceReconcileResult) => {
      host.firewallResults.dnsRedirect = outcome
      cluster.advance(61_000)
      return host.agent.view().nameSources?.redirect.isMissing
    }
    assert.equal(isMissingAfter({ error: 'nft did not end' }), false)
    assert.equal(isMissingAfter({ error: 'nft is not there', isProgramMissing: true }), true)
    assert.equal(isMissingAfter({ error: 'nft did not end' }), true)
    assert.equal(isMissingAfter({}), false)
  })
})

it('knows each parent of a long name', () => {
  const [cluster, host] = started()
  const name = 'a.b.c.d.e.f.shop'
  run(cluster, host, 'c1', name)
  const hasBelow = (parent: string) => lookUp(host, `${parent}.starling.internal`).length === 0
  const parents = ['shop', 'e.f.shop', 'd.e.f.shop', 'b.c.d.e.f.shop']
  assert.deepEqual([...parents, name, 'x.c.d.e.f.shop', 'f'].filter(hasBelow), parents)
})
