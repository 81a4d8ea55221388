/** Tests projects in the whole agent: what it publishes, whom it admits, and when a container is cut off. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toDnsNames } from '../../../../../../src/core/addresses/dns-names.ts'
import {
  findContainerListHeader,
  recordUnlessTombstone,
} from '../../../../../../src/core/records/record.ts'
import { decideContainerStart } from '../../../../../../src/features/policy/core/container-start.ts'
import { memberListNames } from '../../../../../../src/features/policy/core/fields.ts'
import { policyTable } from '../../../../../../src/features/policy/core/table.ts'
import {
  formatAllocationResult,
  makeLeaseRequest,
} from '../../../../../core/addresses/allocator-fixture.ts'
import { TestCluster } from '../../../../../core/agent/harness.ts'
import {
  defaultPool,
  makeClaim,
  makeListHeader,
  makePool,
  makeRecord,
  makeTombstone,
  parseAddressOrThrow,
} from '../../../../../core/fixtures.ts'
import { readStoredListLines } from '../../../../../core/lists/stored-lines.ts'
import { fakeBridgeAndPortsEvent } from '../../../fake-bridge.ts'
import {
  a,
  b,
  c,
  findContainerInAppliedPolicy,
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
  makeRecordWithProjectMembers,
  runContainer,
  startHost,
  startHostPair,
  stopContainer,
  withContainerDnsNames,
} from '../../hosts.ts'

test('another host admits a container from its lease to its release, also after a crash', () => {
  const [cluster, host, other] = startHostPair()
  runContainer([cluster, other], 'db.shop')
  const web = runContainer([cluster, host], 'web.shop')
  const namesake = runContainer([cluster, host], 'shop')
  cluster.advance(100)
  assert.deepEqual(
    [isConnectionAllowed(other, 'db.shop', web), isConnectionAllowed(other, 'db.shop', namesake)],
    [true, false],
  )
  other.restart().push(fakeBridgeAndPortsEvent())
  cluster.connectAll()
  cluster.advance(5_000)
  assert.ok(isConnectionAllowed(other, 'db.shop', web))
  stopContainer(host, 'web.shop')
  cluster.advance(100)
  assert.ok(!isConnectionAllowed(other, 'db.shop', web))
})

test('a node lists only addresses that are routed to it, and none once it has gone', () => {
  const [cluster, host] = startHost()
  runContainer([cluster, host], 'db.shop')
  const list = '172.20.0.2,172.21.0.2,junk @shop\nlater\n@shop'
  const entry = makeRecordWithProjectMembers(b, '172.20.0.0/22', list)
  host.receive(entry, makeRecordWithProjectMembers(c, '172.21.0.0/22', ''))
  cluster.advance(100)
  assert.deepEqual(
    [
      isConnectionAllowed(host, 'db.shop', '172.20.0.2'),
      isConnectionAllowed(host, 'db.shop', '172.21.0.2'),
    ],
    [true, false],
  )
  host.receive(b.signer(makeTombstone(entry.body)))
  cluster.advance(100)
  assert.ok(!isConnectionAllowed(host, 'db.shop', '172.20.0.2'))
})

test('a full subnet fits into the list, and a flood is published within a second', () => {
  const [cluster, host] = startHost()
  host.receive(makeRecordWithProjectMembers(b, '172.20.0.0/22', ''))
  for (let at = 0; at < 1_000; at += 1) {
    const described = withContainerDnsNames({
      name: `a-long-name-for-container-${at}`,
      aliases: [`service${at % 20}`],
      project: 'project',
    })
    host.command({ type: 'allocate', request: { ...makeLeaseRequest(`${at}`, {}), ...described } })
  }
  cluster.advance(1_000)
  const record = recordUnlessTombstone(host.effectsOfType('publish').at(-1)?.entry)
  const published = findContainerListHeader(record, memberListNames.projects)
  cluster.advance(5_000)
  const lines = readStoredListLines(host, host, memberListNames.projects)
  assert.equal(lines.filter((line) => line.includes(' @project ')).length, 1_000)
  assert.equal(published?.root, makeListHeader(memberListNames.projects, lines.join('\n')).root)
  assert.deepEqual(host.problems('members-left-out'), [])
})

test("Docker's container is closed until Docker has described it", () => {
  const [cluster, host] = startHost()
  const attachment = { door: 'docker', network: 'n', id: 'm', ifname: '' } as const
  const { workload: _, ...request } = {
    ...makeLeaseRequest('', {}),
    attachment,
    naming: toDnsNames(['plain']),
  }
  const asked = host.command({ type: 'allocate', request })
  cluster.advance(100)
  assert.ok(!isConnectionAllowed(host, 'plain', '10.0.0.1'))
  const address = parseAddressOrThrow(formatAllocationResult(host.replies.get(asked)))
  host.command({ type: 'describe', attachment, address, details: { workload: {} } })
  cluster.advance(100)
  assert.ok(isConnectionAllowed(host, 'plain', '10.0.0.1'))
})

test('the rules of the last run stay until the agent has read the links, and a purge removes them', () => {
  const [cluster, host] = startHost()
  runContainer([cluster, host], 'db.shop')
  host.restart()
  const before = host.desiredStates(policyTable).length
  cluster.advance(5_000)
  assert.equal(host.desiredStates(policyTable).length, before)
  host.push(fakeBridgeAndPortsEvent())
  cluster.advance(100)
  assert.ok(findContainerInAppliedPolicy(host, 'db.shop'))
  host.command({ type: 'purge' })
  cluster.advance(100)
  assert.equal(host.desiredStates(policyTable).at(-1), undefined)
})

test('the rules of the last run stay until the agent has joined, even if a runtime describes a container anew', () => {
  const [cluster, , host] = startHostPair()
  const address = parseAddressOrThrow(runContainer([cluster, host], 'db.shop'))
  host.restart().push(fakeBridgeAndPortsEvent())
  const before = host.desiredStates(policyTable).length
  const { attachment } = makeLeaseRequest('db.shop', {})
  host.command({
    type: 'describe',
    attachment,
    address,
    details: withContainerDnsNames({ name: 'other' }),
  })
  cluster.advance(100)
  assert.equal(host.desiredStates(policyTable).length, before)
  runContainer([cluster, host], 'web.shop')
  cluster.advance(100)
  assert.ok(findContainerInAppliedPolicy(host, 'web.shop'))
})

test('a host counts by its own address, unless that is link-local', () => {
  const [cluster, host] = startHost({ pools: [defaultPool, makePool('fd00::/48', 64)] })
  const claims = ['172.20.0.0/22', 'fd00:0:0:7::/64'].map((text) => makeClaim(text))
  const { pools } = host.agent.view().own
  host.receive(
    b.signer(
      makeRecord(b, {
        claims,
        pools,
        nextHops: ['10.0.1.72', 'fe80::72'].map(parseAddressOrThrow),
      }),
    ),
  )
  cluster.advance(100)
  const gateways = host.agent
    .view()
    .policy?.gateways.map(({ gateway, node }) => `${gateway.text} ${node.text}`)
  assert.deepEqual(gateways, ['172.20.0.1 10.0.1.72'])
})

test('the rules of the last run stay while the leases are unreadable', () => {
  const [cluster, host] = startHost()
  runContainer([cluster, host], 'db.shop')
  host.stored = { ...host.stored, leases: 'the file is damaged' }
  host.restart().push(fakeBridgeAndPortsEvent())
  const before = host.desiredStates(policyTable).length
  cluster.advance(60_000)
  assert.equal(host.desiredStates(policyTable).length, before)
})

test('the agent has not converged until its first rules are written', () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(a, hostOptionsWithPolicyFeature)
  cluster.advance(5_000)
  host.isKernelStalled = true
  host.push(fakeBridgeAndPortsEvent())
  cluster.advance(100)
  assert.equal(host.agent.view().convergence.converged, false)
  host.isKernelStalled = false
  cluster.advance(100)
  assert.equal(host.agent.view().convergence.converged, true)
})

test('a port without a lease, or with another hardware address, is a problem while that lasts', () => {
  const [cluster, host] = startHost()
  const cutOffWith = (macs: Record<string, string>, afterMs: number) => {
    const ports = Object.entries(macs).map(([name, mac]) => ({
      name,
      mac,
      isVeth: name !== 'tap',
      siblings: [],
    }))
    host.push(fakeBridgeAndPortsEvent({ ports }))
    cluster.advance(afterMs)
    return host.problems('container-cut-off').map(({ code: _, ...facts }) => facts)
  }
  runContainer([cluster, host], 'db.shop', { mac: 'first' })
  assert.deepEqual(cutOffWith({ db: 'first', stray: 'x', tap: '' }, 14_000), [])
  assert.deepEqual(cutOffWith({ db: 'first', stray: 'x', tap: '' }, 1_100), [
    { why: 'no-lease', names: ['stray'] },
  ])
  assert.deepEqual(cutOffWith({ db: 'second' }, 100), [{ why: 'other-mac', names: ['db.shop'] }])
  assert.deepEqual(cutOffWith({ db: 'first' }, 100), [])
})

test('only an open container starts if old connections of its address cannot be ended', () => {
  const [cluster, host] = startHost()
  const addresses = [
    runContainer([cluster, host], 'db.shop'),
    runContainer([cluster, host], 'free'),
  ]
  cluster.advance(100)
  const { policy = assert.fail(), ipam } = host.agent.view()
  const [isolated, open] = addresses.map((text) => {
    const lease = ipam.leases().find(({ address }) => address.text === text) ?? assert.fail()
    return decideContainerStart(policy, lease, 'EINVAL').refusal
  })
  assert.match(isolated ?? '', /EINVAL.*modprobe/)
  assert.equal(open, undefined)
})

test('after a reboot that has ended all leases, a host writes its rules without a peer', () => {
  const [cluster, host] = startHostPair()
  const witness = { bootId: 'earlier', path: '', inode: '' }
  runContainer([cluster, host], 'db.shop', { witness })
  cluster.advance(5_000)
  host.kernel.reboot()
  host.restart({ ...hostOptionsWithPolicyFeature, hasSeeds: true }).push(fakeBridgeAndPortsEvent())
  cluster.advance(1_000)
  assert.deepEqual(host.agent.view().policy?.containersInKernel, [])
})
