/** Tests projects in the whole agent: what it publishes, whom it admits, and when a container is cut off. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { namingOf } from '../../../../src/core/addresses/naming.ts'
import { extensionOf, recordIn } from '../../../../src/core/records/record.ts'
import { membersField } from '../../../../src/features/policy/core/fields.ts'
import { judgeStart } from '../../../../src/features/policy/core/start.ts'
import { policyTable } from '../../../../src/features/policy/core/table.ts'
import { requestOf, textOf } from '../../../core/addresses/desk.ts'
import { Table } from '../../../core/agent/harness.ts'
import {
  addressOf,
  claimOf,
  defaultPool,
  poolOf,
  recordOf,
  tombstoneOf,
} from '../../../core/specimens.ts'
import { linksRead } from '../links.ts'
import {
  a,
  admits,
  b,
  c,
  container,
  listing,
  options,
  run,
  started,
  startedPair,
  stop,
  written,
} from './hosts.ts'

test('another host admits a container from its lease to its release, also after a crash', () => {
  const [table, host, other] = startedPair()
  run([table, other], 'db.shop')
  const web = run([table, host], 'web.shop')
  const namesake = run([table, host], 'shop')
  table.pass(100)
  assert.deepEqual(
    [admits(other, 'db.shop', web), admits(other, 'db.shop', namesake)],
    [true, false],
  )
  other.restart().push(linksRead())
  table.connectAll()
  table.pass(5_000)
  assert.ok(admits(other, 'db.shop', web))
  stop(host, 'web.shop')
  table.pass(100)
  assert.ok(!admits(other, 'db.shop', web))
})

test('a node lists only addresses that are routed to it, and none once it has gone', () => {
  const [table, host] = started()
  run([table, host], 'db.shop')
  const list = 'projects 172.20.0.2 172.21.0.2 junk\n@shop 0,10000,x 0 0\nlater\n\n@shop'
  const entry = listing(b, '172.20.0.0/22', list)
  host.receive(entry, listing(c, '172.21.0.0/22', 'projects'))
  table.pass(100)
  assert.deepEqual(
    [admits(host, 'db.shop', '172.20.0.2'), admits(host, 'db.shop', '172.21.0.2')],
    [true, false],
  )
  host.receive(b.seal(tombstoneOf(entry.body)))
  table.pass(100)
  assert.ok(!admits(host, 'db.shop', '172.20.0.2'))
})

test('a full subnet fits into the record by project, and a flood is published within a second', () => {
  const [table, host] = started()
  host.receive(listing(b, '172.20.0.0/22', 'workloads'))
  for (let at = 0; at < 1_000; at += 1) {
    const described = container({
      name: `a-long-name-for-container-${at}`,
      aliases: [`service${at % 20}`],
      project: 'project',
    })
    host.command({ type: 'allocate', request: { ...requestOf(`${at}`, {}), ...described } })
  }
  table.pass(1_000)
  const lines =
    extensionOf(recordIn(host.of('publish').at(-1)?.entry), membersField)?.split('\n') ?? []
  assert.equal(lines[1]?.split(',').length, 1_000)
  assert.equal(lines.filter((line) => line.startsWith('service')).length, 20)
  assert.equal(host.problems('members-left-out').length, 1)
})

test("Docker's container is closed until Docker has described it", () => {
  const [table, host] = started()
  const attachment = { door: 'docker', network: 'n', id: 'm', ifname: '' } as const
  const { workload: _, ...request } = {
    ...requestOf('', {}),
    attachment,
    naming: namingOf(['plain']),
  }
  const asked = host.command({ type: 'allocate', request })
  table.pass(100)
  assert.ok(!admits(host, 'plain', '10.0.0.1'))
  const address = addressOf(textOf(host.replies.get(asked)))
  host.command({ type: 'describe', attachment, address, details: { workload: {} } })
  table.pass(100)
  assert.ok(admits(host, 'plain', '10.0.0.1'))
})

test('the rules of the last run stay until the agent has read the links, and a purge removes them', () => {
  const [table, host] = started()
  run([table, host], 'db.shop')
  host.restart()
  const before = host.desired(policyTable).length
  table.pass(5_000)
  assert.equal(host.desired(policyTable).length, before)
  host.push(linksRead())
  table.pass(100)
  assert.ok(written(host, 'db.shop'))
  host.command({ type: 'purge' })
  table.pass(100)
  assert.equal(host.desired(policyTable).at(-1), undefined)
})

test('the rules of the last run stay until the agent has joined, even if a runtime describes a container anew', () => {
  const [table, , host] = startedPair()
  const address = addressOf(run([table, host], 'db.shop'))
  host.restart().push(linksRead())
  const before = host.desired(policyTable).length
  const { attachment } = requestOf('db.shop', {})
  host.command({ type: 'describe', attachment, address, details: container({ name: 'other' }) })
  table.pass(100)
  assert.equal(host.desired(policyTable).length, before)
  run([table, host], 'web.shop')
  table.pass(100)
  assert.ok(written(host, 'web.shop'))
})

test('a host counts by its own address, unless that is link-local', () => {
  const [table, host] = started({ pools: [defaultPool, poolOf('fd00::/48', 64)] })
  const claims = ['172.20.0.0/22', 'fd00:0:0:7::/64'].map((text) => claimOf(text))
  const { pools } = host.agent.view().own
  host.receive(
    b.seal(recordOf(b, { claims, pools, nextHops: ['10.0.1.72', 'fe80::72'].map(addressOf) })),
  )
  table.pass(100)
  const gateways = host.agent
    .view()
    .policy?.gateways.map(({ gateway, node }) => `${gateway.text} ${node.text}`)
  assert.deepEqual(gateways, ['172.20.0.1 10.0.1.72'])
})

test('the rules of the last run stay while the leases are unreadable', () => {
  const [table, host] = started()
  run([table, host], 'db.shop')
  host.stored = { ...host.stored, leases: 'the file is damaged' }
  host.restart().push(linksRead())
  const before = host.desired(policyTable).length
  table.pass(60_000)
  assert.equal(host.desired(policyTable).length, before)
})

test('the agent has not converged until its first rules are written', () => {
  const table = new Table()
  const host = table.running(a, options)
  table.pass(5_000)
  host.kernelIsSlow = true
  host.push(linksRead())
  table.pass(100)
  assert.equal(host.agent.view().convergence.converged, false)
  host.kernelIsSlow = false
  table.pass(100)
  assert.equal(host.agent.view().convergence.converged, true)
})

test('a port without a lease, or with another hardware address, is a problem while that lasts', () => {
  const [table, host] = started()
  const cutOffWith = (macs: Record<string, string>, afterMs: number) => {
    const ports = Object.entries(macs).map(([name, mac]) => ({
      name,
      mac,
      isVeth: name !== 'tap',
      siblings: [],
    }))
    host.push(linksRead({ ports }))
    table.pass(afterMs)
    return host.problems('container-cut-off').map(({ code: _, ...facts }) => facts)
  }
  run([table, host], 'db.shop', { mac: 'first' })
  assert.deepEqual(cutOffWith({ db: 'first', stray: 'x', tap: '' }, 14_000), [])
  assert.deepEqual(cutOffWith({ db: 'first', stray: 'x', tap: '' }, 1_100), [
    { why: 'no-lease', names: ['stray'] },
  ])
  assert.deepEqual(cutOffWith({ db: 'second' }, 100), [{ why: 'other-mac', names: ['db.shop'] }])
  assert.deepEqual(cutOffWith({ db: 'first' }, 100), [])
})

test('only an open container starts if old connections of its address cannot be ended', () => {
  const [table, host] = started()
  const addresses = [run([table, host], 'db.shop'), run([table, host], 'free')]
  table.pass(100)
  const { policy = assert.fail(), ipam } = host.agent.view()
  const [isolated, open] = addresses.map((text) => {
    const lease = ipam.leases().find(({ address }) => address.text === text) ?? assert.fail()
    return judgeStart(policy, lease, 'EINVAL').refusal
  })
  assert.match(isolated ?? '', /EINVAL.*modprobe/)
  assert.equal(open, undefined)
})
