/** Tests declared networks in the cores of two agents: who resolves whom, and who admits whom. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type NetworkDeclaration,
  networksLabelKey,
} from '../../../src/core/addresses/declared-networks.ts'
import type { Workload } from '../../../src/core/addresses/workload.ts'
import { createStateMachine as compose } from '../../../src/features/compose/core/compose.ts'
import type {
  AssignedProject,
  ComposeContainer,
  FileService,
  Reservation,
} from '../../../src/features/compose/core/local-services.ts'
import { features } from '../../../src/features/features.ts'
import { createStateMachine as names } from '../../../src/features/names/core/names.ts'
import { rulesThatAllowConnection } from '../../../src/features/policy/core/allowed/network-policy.ts'
import { formatAllocationResult, makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import type { TestHost } from '../../core/agent/harness.ts'
import { parseAddressOrThrow } from '../../core/fixtures.ts'
import { lookUp } from '../names/files-in-memory.ts'
import {
  findContainerInAppliedPolicy,
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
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
})

const shop: AssignedProject = {
  name: 'shop',
  services: ['db'],
  members: ['db', 'mail'],
  needsIsolation: true,
}

const shopWith = (db: Partial<FileService>, internalNetworks: string[] = []): AssignedProject => ({
  ...shop,
  file: {
    services: [{ name: 'db', networks: 'a', hasData: false, isGlobal: false, ...db }],
    internalNetworks,
  },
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
    label = JSON.stringify(declare(name.replace(/.*-/, ''), networks ?? [])),
  ) => {
    const [project = '', service = ''] = name.split('-')
    const labels = networks && {
      [origin]: [[networksLabelKey, label]],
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
  const describeDocker = (
    host: TestHost,
    containers: readonly ComposeContainer[] | undefined,
    {
      projects = [shop],
      reservations = [],
    }: { projects?: AssignedProject[]; reservations?: Reservation[] } = {},
  ) => {
    host.push({
      type: 'compose-state-read',
      projects,
      reservations,
      containers,
      declaredMacs: new Set(),
      expectedWithoutDocker: 'internal',
    })
    cluster.advance(3_000)
  }
  return { cluster, h1, h2, run, describeDocker }
}

const composeOf = (host: TestHost) => host.agent.view().compose ?? assert.fail()

function resolve(host: TestHost, from: string, name: string) {
  const found = lookUp(host, name, { from })
  return found === 'outside' || found === 'unknown' ? undefined : found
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
  hasData: false,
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
    ['shop_back', 'proxy'].filter((name) =>
      composeOf(h1).isInternal({ network: name, project: 'blog', isInDocker: false }),
    ),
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
  assert.equal(composeOf(h2).placementsIn('shop', ['old'])[0]?.state, 'unknown')
})

test('a name leads to the replicas of all hosts, and a missing one to no machine of the LAN', () => {
  const { cluster, h1, h2, run, describeDocker } = startCluster()
  const file = {
    services: [],
    internalNetworks: [],
    aliases: ['shop_default/sql', 'shop_back/nas'],
  }
  describeDocker(h1, [], { projects: [{ ...shop, file }] })
  const db = run(h1, 'shop-db', ['shop_default'])
  run(h2, 'blog-db', ['blog_default'])
  const replica = run(h2, 'shop-db', ['shop_default'])
  assert.deepEqual(resolve(h1, db, 'db'), [db, replica].sort())
  stopContainer(h2, 'shop-db')
  cluster.advance(3_000)
  assert.deepEqual(
    ['db', 'mail', 'sql', 'nas', 'mail.laN', 'mail.lan', 'nas.laN'].map((name) =>
      lookUp(h1, name, { from: db }),
    ),
    [[db], 'missing', 'missing', 'outside', 'unknown', 'outside', 'outside'],
  )
})

test('an undescribed container stays inside only while it could be an internal one', () => {
  const { cluster, h1, run, describeDocker } = startCluster()
  const open = run(h1, 'open')
  const mayNewContainerLeave = (id: string, mac = ''): boolean => {
    const attachment = { door: 'docker', network: '', id, ifname: '' } as const
    const reply = h1.command({
      type: 'allocate',
      request: { ...makeLeaseRequest(id, {}), attachment, mac },
    })
    cluster.advance(100)
    const address = formatAllocationResult(h1.replies.get(reply))
    assert.equal(mayCall(h1, address, open), mayCall(h1, address, outside))
    return mayCall(h1, address, outside)
  }
  assert.ok(mayNewContainerLeave('before any project'))
  const mac = '06:53:49:00:00:01'
  describeDocker(h1, [{ ...dbContainer, declaration: { ...declare('db', ['shop_back']), mac } }])
  assert.deepEqual(
    [mayNewContainerLeave('with its MAC', mac), mayNewContainerLeave('with another')],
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
      .placementsIn('shop', ['db'])
      .map(({ state }) => state)
      .join()
  }
  assert.equal(stateWith([]), 'stopped')
  assert.equal(stateWith([{ state: 'healthy' }, { state: 'starting' }]), 'starting')
  assert.equal(stateWith([{ state: 'healthy' }, { state: 'failed', isOneOff: true }]), 'healthy')
  assert.equal(stateWith(undefined), 'healthy')
  assert.equal(stateWith([{ state: 'healthy', declaration: undefined }]), 'stopped')
})

test('a label that cannot be read confines its container in both directions', () => {
  const { h1, run } = startCluster()
  const web = run(h1, 'shop-web', ['shop_default'])
  const unread = run(h1, 'shop-db', [], 'labels', '{"networks":[{"aliases":["db"]}]}')
  assert.deepEqual(
    [mayCall(h1, unread, outside), mayCall(h1, unread, web), isConnectionAllowed(h1, unread, web)],
    [false, false, false],
  )
})

const problemsOf = (host: TestHost): string[] =>
  host.agent.view().problems.flatMap(({ code }) => (code.startsWith('compose') ? code : []))

test('a service with data on two hosts is reported, unless its file asks for that', () => {
  const { h1, h2, describeDocker } = startCluster()
  const problemsWith = (db: Partial<FileService>, containers: ComposeContainer[] = []) => {
    for (const host of [h1, h2]) describeDocker(host, containers, { projects: [shopWith(db)] })
    return problemsOf(h1).join()
  }
  assert.equal(problemsWith({}), '')
  assert.equal(problemsWith({ hasData: true }), 'compose-separate-data')
  assert.equal(problemsWith({ hasData: true, isGlobal: true }), '')
  assert.equal(problemsWith({}, [{ ...dbContainer, hasData: true }]), 'compose-separate-data')
  describeDocker(h1, [], { projects: [] })
  assert.deepEqual([h1, h2].flatMap(problemsOf), [])
})

test('files that give a service different networks are reported on both hosts', () => {
  const { h1, h2, describeDocker } = startCluster()
  describeDocker(h1, [], { projects: [shopWith({})] })
  describeDocker(h2, [], { projects: [shopWith({ networks: 'b' })] })
  assert.deepEqual([h1, h2].flatMap(problemsOf), ['compose-files-differ', 'compose-files-differ'])
  describeDocker(h2, [], { projects: [shopWith({ name: 'mail', networks: 'b' })] })
  assert.deepEqual([h1, h2].flatMap(problemsOf), [])
})

test('a network is internal while a file defines it so, whatever the members have learned', () => {
  const { h1, h2, run, describeDocker } = startCluster()
  const isInternal = (host: TestHost, project = 'blog', isInDocker = false) =>
    composeOf(host).isInternal({ network: 'shop_back', project, isInDocker })
  describeDocker(h2, [], { projects: [shopWith({}, ['shop_back'])] })
  assert.deepEqual(
    [isInternal(h1), isInternal(h2), isInternal(h2, 'shop'), isInternal(h2, 'blog', true)],
    [true, true, false, false],
  )
  run(h2, 'shop-db', ['shop_back'])
  describeDocker(h2, [], { projects: [shopWith({})] })
  assert.ok(!isInternal(h1))
})

test('other hosts see a reservation until the service belongs to its host', () => {
  const { h1, h2, describeDocker } = startCluster()
  const reservations: Reservation[] = [
    { project: 'shop', services: ['db', 'web'], state: 'creating' },
  ]
  describeDocker(h2, [], { reservations })
  const seen = composeOf(h1)
    .placementsIn('shop', [])
    .map(({ service, state }) => `${service} ${state}`)
  assert.deepEqual(seen.sort(), ['db stopped', 'web creating'])
})
