/** Tests declared networks in the cores of two agents: who resolves whom, and who admits whom. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  macPrefixByKind,
  type NetworkDeclaration,
  networksLabelKey,
} from '../../../src/core/addresses/declared-networks.ts'
import type { Workload } from '../../../src/core/addresses/workload.ts'
import { createStateMachine as compose } from '../../../src/features/compose/core/compose.ts'
import type { ComposeContainer } from '../../../src/features/compose/core/local-services.ts'
import { features } from '../../../src/features/features.ts'
import { createStateMachine as names } from '../../../src/features/names/core/names.ts'
import { rulesThatAllowConnection } from '../../../src/features/policy/core/allowed/network-policy.ts'
import { formatAllocationResult, makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import type { TestHost } from '../../core/agent/harness.ts'
import { parseAddressOrThrow } from '../../core/fixtures.ts'
import {
  c,
  findContainerInAppliedPolicy,
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
  makeRecordWithProjectMembers,
  runContainer,
  startHostPair,
  stopContainer,
  withContainerDnsNames,
} from '../policy/core/hosts.ts'

/** A network whose name ends in `back` is internal. */
const declare = (service: string, networks: readonly string[]): NetworkDeclaration => ({
  networks: networks.map((name) => ({
    name,
    aliases: [service],
    isInternal: name.endsWith('back') || undefined,
  })),
  hasLocalAliases: true,
})

function startCluster() {
  const [cluster, h1, h2] = startHostPair({
    stateMachines: [...hostOptionsWithPolicyFeature.stateMachines, names, compose],
    featureTables: features.flatMap((feature) => feature.tables ?? []),
  })
  /** `name` is PROJECT-SERVICE. */
  const run = (
    host: TestHost,
    name: string,
    networks?: readonly string[],
    origin: 'labels' | 'imageLabels' = 'labels',
  ) => {
    const [project = '', service = ''] = name.split('-')
    const labels = networks && {
      [origin]: [[networksLabelKey, JSON.stringify(declare(service, networks))]],
    }
    const workload: Workload = {
      name,
      project,
      service,
      aliases: [service],
      shortId: name,
      ...labels,
    }
    const address = runContainer([cluster, host], name, withContainerDnsNames(workload))
    cluster.advance(3_000)
    return address
  }
  const describeDocker = (host: TestHost, containers: readonly ComposeContainer[] | undefined) => {
    const projects = [
      { name: 'shop', services: ['db'], members: ['db', 'mail'], needsIsolation: true },
    ]
    host.push({
      type: 'compose-state-read',
      projects,
      containers,
      expectedWithoutDocker: 'internal',
    })
    cluster.advance(3_000)
  }
  return { cluster, h1, h2, run, describeDocker }
}

const composeOf = (host: TestHost) => host.agent.view().compose ?? assert.fail()

function resolve(host: TestHost, from: string, name: string) {
  const client = host.agent.view().ipam.at(parseAddressOrThrow(from)) ?? assert.fail()
  const found = composeOf(host).resolve({ name, client, docker: undefined, turn: 0 })
  return typeof found === 'object' ? found.map(({ text }) => text).sort() : found
}

function mayCall(host: TestHost, from: string, to: string): boolean {
  const { rules } = findContainerInAppliedPolicy(host, from)?.egress ?? assert.fail()
  const server = parseAddressOrThrow(to)
  return !rules || rulesThatAllowConnection(rules, { peer: server, server }).length > 0
}

const outside = '192.0.2.1'
const dbContainer: ComposeContainer = {
  id: 'shop-db',
  project: 'shop',
  service: 'db',
  isOneOff: false,
  declaration: declare('db', ['shop_back']),
  state: 'stopped',
}

test('containers resolve and admit each other only on a shared network', () => {
  const { h1, h2, run } = startCluster()
  const db = run(h2, 'shop-db', ['shop_back'])
  const web = run(h1, 'shop-web', ['shop_default', 'shop_back'])
  const edge = run(h1, 'shop-edge', ['proxy', 'shop_default'])
  const proxy = run(h2, 'gate-traefik', ['proxy'])
  for (const name of [
    'db',
    'shop-db',
    'db.shop_back',
    'tasks.db',
    'db.anywhere.here.starling.internal',
  ])
    assert.deepEqual([resolve(h1, web, name), resolve(h1, edge, name)], [[db], undefined])
  assert.deepEqual([resolve(h2, proxy, 'edge'), resolve(h2, proxy, 'web')], [[edge], undefined])
  const callersOf = (host: TestHost, server: string) =>
    [db, web, edge, proxy].filter(
      (from) => from !== server && isConnectionAllowed(host, server, from),
    )
  assert.deepEqual(callersOf(h2, db), [web])
  assert.deepEqual(callersOf(h1, edge), [web, proxy])
  assert.deepEqual(
    [web, edge, outside].filter((to) => mayCall(h2, db, to)),
    [web],
  )
  assert.ok(mayCall(h1, web, outside))
  assert.deepEqual(
    ['shop_back', 'proxy'].filter((name) => composeOf(h1).isInternal(name)),
    ['shop_back'],
  )
})

test("a container without the label is on its project's default network, whatever its image says", () => {
  const { h1, h2, run } = startCluster()
  const db = run(h2, 'shop-db', ['shop_back'])
  const web = run(h2, 'shop-web', ['shop_default'])
  const old = run(h1, 'shop-old', ['shop_back'], 'imageLabels')
  assert.deepEqual(
    [db, web].filter((server) => isConnectionAllowed(h2, server, old)),
    [web],
  )
  assert.deepEqual([resolve(h2, web, 'old'), resolve(h2, db, 'old')], [[old], undefined])
  assert.ok(isConnectionAllowed(h1, old, web) && mayCall(h1, old, outside))
  assert.equal(composeOf(h2).placementsOf({ project: 'shop', service: 'old' })[0]?.state, 'unknown')
})

test("Docker's answer goes first only while no other host has one of the names", () => {
  const { cluster, h1, h2, run, describeDocker } = startCluster()
  describeDocker(h1, [])
  const db = run(h1, 'shop-db', ['shop_default'])
  run(h2, 'shop-web', ['shop_default'])
  run(h2, 'blog-db', ['blog_default'])
  assert.ok(composeOf(h1).hasOnlyLocalNames('shop'))
  const replica = run(h2, 'shop-db', ['shop_default'])
  assert.deepEqual(resolve(h1, db, 'db'), [db, replica].sort())
  assert.ok(!composeOf(h1).hasOnlyLocalNames('shop'))
  stopContainer(h2, 'shop-db')
  cluster.advance(3_000)
  assert.ok(composeOf(h1).hasOnlyLocalNames('shop'))
  assert.deepEqual([resolve(h1, db, 'mail'), resolve(h1, db, 'nas')], ['missing', undefined])
})

test('an undescribed container stays inside only while it could be an internal one', () => {
  const { cluster, h1, run, describeDocker } = startCluster()
  const mayNewContainerLeave = (id: string, mac = ''): boolean => {
    const attachment = { door: 'docker', network: '', id, ifname: '' } as const
    const reply = h1.command({
      type: 'allocate',
      request: { ...makeLeaseRequest(id, {}), attachment, mac },
    })
    cluster.advance(100)
    return mayCall(h1, formatAllocationResult(h1.replies.get(reply)), outside)
  }
  assert.ok(mayNewContainerLeave('before any project'))
  const mac = `${macPrefixByKind.internal}:00:00:01`
  describeDocker(h1, [{ ...dbContainer, declaration: { ...declare('db', ['shop_back']), mac } }])
  assert.deepEqual(
    [mayNewContainerLeave('marked', mac), mayNewContainerLeave('beside a marked one')],
    [false, true],
  )
  describeDocker(h1, undefined)
  assert.ok(!mayNewContainerLeave('at a boot'))
  describeDocker(h1, [{ ...dbContainer, state: 'running' }])
  assert.ok(!mayNewContainerLeave('while db starts'))
  run(h1, 'shop-db', ['shop_back'])
  assert.ok(mayNewContainerLeave('while db runs'))
})

test('other hosts see the least ready container of a service, and the service itself without any', () => {
  const { h1, h2, describeDocker } = startCluster()
  const stateWith = (containers: readonly Partial<ComposeContainer>[] | undefined) => {
    describeDocker(
      h2,
      containers?.map((each) => ({ ...dbContainer, ...each })),
    )
    return composeOf(h1)
      .placementsOf({ project: 'shop', service: 'db' })
      .map(({ state }) => state)
      .join()
  }
  assert.equal(stateWith([]), 'stopped')
  assert.equal(stateWith([{ state: 'healthy' }, { state: 'starting' }]), 'starting')
  assert.equal(stateWith([{ state: 'healthy' }, { state: 'failed', isOneOff: true }]), 'healthy')
  assert.equal(stateWith(undefined), 'healthy')
  assert.equal(stateWith([{ state: 'healthy', declaration: undefined }]), 'stopped')
})

test('networks count as unprotected beside an older agent', () => {
  const { cluster, h1 } = startCluster()
  assert.equal(composeOf(h1).whyUnprotected(), undefined)
  h1.receive(makeRecordWithProjectMembers(c, '172.20.0.0/22', 'workloads'))
  cluster.advance(100)
  assert.match(composeOf(h1).whyUnprotected() ?? '', /too old on .*upgrade/)
})
