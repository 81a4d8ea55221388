/** Tests a host whose subnet is full of containers, each with names, a project and a service of its own. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lanPrefixLengthFor } from '../../../simulations/sim/host.ts'
import { encodeSyncMessage } from '../../../src/wire/codec.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { TestCluster, type TestHost } from '../../core/agent/harness.ts'
import { makePool, nodesInIdOrder, parseAddressOrThrow } from '../../core/fixtures.ts'
import { withContainerDnsNames } from '../policy/core/hosts.ts'
import {
  factoriesOfFeaturesUnderTest,
  nftTablesOfFeatures,
  serviceBackendFixture,
} from './state-machines.ts'

const options = {
  stateMachines: factoriesOfFeaturesUnderTest,
  featureTables: nftTablesOfFeatures,
  pools: [makePool('172.16.0.0/12', 20), makePool('fd00:10::/40', 64)],
}
const full = 4_093

function start(host: TestHost, number: number): void {
  const request = {
    ...makeLeaseRequest(`c${number}`, {}),
    ...serviceBackendFixture(`customer-site-${number}`),
  }
  host.command({ type: 'allocate', request })
}

function bytesSent(host: TestHost, from: number): number {
  return host.effects.slice(from).reduce((sum, effect) => {
    if (effect.type === 'publish') return sum + effect.entry.envelope.length
    return effect.type === 'send' ? sum + encodeSyncMessage(effect.message).length : sum
  }, 0)
}

function assertKnowsAll(host: TestHost, origin: TestHost): void {
  const { names, services, policy, translationOf, problems } = host.agent.view()
  const leases = origin.agent.view().ipam.leases()
  assert.equal(leases.length, 2 * full)
  const members = new Set(policy?.source.find?.('backend').flatMap(({ addresses }) => addresses))
  const all = [...(names?.all() ?? [])]
  const named = new Map(all.map((each) => [each.names[0], each.addresses]))
  for (const { address, naming } of leases) {
    const [name = ''] = naming?.names ?? []
    const isHere = ({ family }: { family: number }) => family === address.family
    assert.deepEqual(named.get(name)?.filter(isHere), [address])
    assert.ok(members.has(address.text))
    const served = services?.addressesOf(name).find(isHere) ?? assert.fail(name)
    assert.deepEqual(translationOf?.(served)?.targets, [address])
  }
  assert.deepEqual(problems, [])
}

test('all 4,093 containers are known on every host, and the last costs no more bytes than the 21st', () => {
  const cluster = new TestCluster()
  const join = (at: number): TestHost => {
    const node = nodesInIdOrder(3)[at] ?? assert.fail()
    const host = cluster.startHost(node, { ...options, hasSeeds: at > 0 })
    const places = [node.nextHop, parseAddressOrThrow(`fd00:a::${at + 1}`)]
    host.kernel.setUplinkAddresses(
      places.map((address) => ({ address, length: lanPrefixLengthFor(address) })),
    )
    host.deliveryFaults = { batch: true }
    cluster.connectAll()
    cluster.advance(5_000)
    return host
  }
  const sender = join(0)
  const receiver = join(1)
  let started = 0
  /** Returns the bytes sent for the last one. */
  const growTo = (count: number): number => {
    for (; started < count - 1; started += 1) start(sender, started)
    cluster.advance(10_000)
    const from = sender.effects.length
    start(sender, started)
    started += 1
    cluster.advance(500)
    return bytesSent(sender, from)
  }
  const few = growTo(21)
  const many = growTo(full)
  assert.ok(few > 500 && many < 1.25 * few, `${few} and ${many} bytes`)
  assertKnowsAll(receiver, sender)
  assertKnowsAll(join(2), sender)
})

test('a host reports each list that is full, until enough containers have gone', () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(nodesInIdOrder(1)[0] ?? assert.fail(), {
    ...options,
    pools: [makePool('172.16.0.0/12', 20)],
  })
  cluster.advance(5_000)
  const requests = Array.from({ length: 3_000 }, (_, at) => ({
    ...makeLeaseRequest(`c${at}`, {}),
    ...withContainerDnsNames({
      ...serviceBackendFixture(`${'p'.repeat(55)}${at}`).workload,
      name: Array.from({ length: 3 }, () => `${'n'.repeat(55)}${at}`).join('.'),
      service: Array.from({ length: 3 }, () => `${'s'.repeat(55)}${at}`).join('.'),
      aliases: ['a', 'b', 'c', 'd'].map((letter) => `${letter.repeat(60)}.${letter.repeat(60)}`),
    }),
  }))
  const fullLists = () => {
    cluster.advance(5_000)
    const codes = host.agent.view().problems.map(({ code }) => code)
    return codes.filter((code) => code.endsWith('-left-out')).sort()
  }
  for (const request of requests) host.command({ type: 'allocate', request })
  assert.deepEqual(fullLists(), ['members-left-out', 'names-left-out', 'services-left-out'])
  for (const { attachment } of requests.slice(500))
    host.command({ type: 'release', attachment, address: undefined })
  assert.deepEqual(fullLists(), [])
})
