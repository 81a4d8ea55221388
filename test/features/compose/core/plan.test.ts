/** Tests the decisions that `starling compose` takes before it starts anything. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fillHostsFile } from '../../../../src/features/compose/core/hosts-file.ts'
import {
  findMissingCompanion,
  findProtection,
  warningsAbout,
} from '../../../../src/features/compose/core/plan/limits.ts'
import { formatHosts, formatResolvConf } from '../../../../src/features/compose/core/plan/mounts.ts'
import {
  type HostFacts,
  planNetworks,
} from '../../../../src/features/compose/core/plan/networks.ts'
import { formatOverride } from '../../../../src/features/compose/core/plan/override.ts'
import {
  defaultServices,
  findUnmetDependencies,
  startableServices,
} from '../../../../src/features/compose/core/plan/placement.ts'
import type {
  Dependency,
  Network,
  Service,
} from '../../../../src/features/compose/core/plan/project.ts'
import { reorderSearchLine } from '../../../../src/features/compose/core/search-domains.ts'

function planOf(
  services: Record<string, Service>,
  networks: Record<string, Partial<Network>> = {},
  host: Partial<HostFacts> = {},
) {
  const project = {
    name: 'shop',
    services: new Map(
      Object.entries(services).map(([name, each]) => [
        name,
        { networks: { default: null }, ...each },
      ]),
    ),
    networks: new Map(
      Object.entries({ default: {}, ...networks }).map(([key, each]) => [
        key,
        { name: `shop_${key}`, ...each },
      ]),
    ),
  }
  return planNetworks(project, {
    node: 'node',
    dockerVersion: '28.5.2',
    hostGateways: ['172.17.0.1'],
    network: 'starling',
    gateways: ['10.48.0.1'],
    dockerNetworks: new Map(),
    sharedNetworks: [],
    internalNetworks: [],
    foreignNames: [],
    resolver: { dns: [], dns_search: ['lan'], dns_opt: [] },
    ...host,
  })
}

const placed = (service: string, state: string, own = false) => ({
  service,
  state,
  own,
  nodeName: own ? 'h1' : 'h2',
})

test("a network stays with Docker only if something needs it there, and starling's own joins no projects", () => {
  const networks = {
    lan: { driver: 'macvlan' },
    closed: { driver_opts: { 'com.docker.network.bridge.enable_ip_masquerade': 'false' } },
    six: { enable_ipv6: true },
    used: {},
    absent: { name: 'absent', external: true },
    present: { name: 'present', external: true },
    starling: { name: 'starling', external: true },
  }
  const host = {
    sharedNetworks: ['shop_used'],
    dockerNetworks: new Map([['present', { name: 'present' }]]),
  }
  assert.deepEqual(
    planOf({}, networks, host).networks.map(({ name, fate }) => `${name} ${fate}`),
    [
      'shop_default replaced',
      'shop_lan local',
      'shop_closed local',
      'shop_six kept',
      'shop_used kept',
      'absent replaced',
      'present kept',
      'shop_default replaced',
    ],
  )
})

test('IPv6 puts a network first only if it has a gateway', () => {
  const orderIf = (internal: boolean) =>
    planOf(
      { db: { networks: { a: null, b: null } } },
      { a: { internal }, b: { internal, enable_ipv6: true } },
    ).members[0]?.attachments.map(([{ key }]) => key)
  assert.deepEqual(orderIf(false), ['b', 'a'])
  assert.deepEqual(orderIf(true), ['a', 'b'])
})

test('only networks that forbid something need isolation', () => {
  const services = {
    web: { networks: { default: null, back: null } },
    db: { networks: { back: null } },
    edge: {},
  }
  assert.equal(findProtection(planOf(services, { back: {} }), ['web', 'db']), undefined)
  assert.match(
    findProtection(planOf(services, { back: {} }), ['edge', 'db']) ?? '',
    /^db would reach edge/,
  )
  const foreign = planOf(
    services,
    { back: { external: true } },
    { internalNetworks: ['shop_back'] },
  )
  assert.match(findProtection(foreign, ['db']) ?? '', /^db would reach the outside/)
})

test('volumes, fixed addresses and namespaces are named only if they are split', () => {
  const volumes = [
    { type: 'volume', source: 'uploads', target: '/data' },
    { type: 'bind', source: '/srv/conf', target: '/conf', read_only: true },
    { type: 'bind', source: '/etc/localtime', target: '/etc/localtime' },
  ]
  const plan = planOf({
    web: { volumes },
    job: { volumes, networks: { default: { ipv4_address: '10.9.0.5' } } },
    side: { networks: {}, network_mode: 'service:job' },
  })
  assert.deepEqual(warningsAbout(plan, { here: ['web', 'job'], elsewhere: [] }), [])
  const warnings = warningsAbout(plan, { here: ['web'], elsewhere: ['job'] })
  assert.match(warnings.join('\n'), /^each host has its own uploads .*\n.*10\.9\.0\.5 of job.*$/)
  assert.equal(
    findMissingCompanion(plan.project, { names: ['side'], here: ['side'] })?.companion,
    'job',
  )
  assert.equal(findMissingCompanion(plan.project, { names: ['side'], here: ['job'] }), undefined)
})

test('an internal service keeps only the resolvers that it can reach', () => {
  const services = {
    db: { dns: ['192.0.2.1', '10.9.0.5'] },
    unbound: { networks: { default: { ipv4_address: '10.9.0.5' } } },
  }
  assert.deepEqual(planOf(services, { default: { internal: true } }).members[0]?.ownDns, [
    '10.9.0.5',
  ])
})

test('ndots goes into our resolv.conf, and stays hidden from Docker', () => {
  const plan = planOf({ web: { dns_opt: ['ndots:3'] } })
  assert.match(
    formatOverride(plan, { here: ['web'], isPrinted: false }),
    /dns_opt: !override \["attempts:2"]/,
  )
  const text = formatResolvConf(plan, plan.members[0] ?? assert.fail())
  assert.match(text, /^search anywhere\S+ \S+ lan\n.*\noptions ndots:3\n$/)
  assert.equal(reorderSearchLine(text, 'agent-first'), undefined)
  assert.equal(reorderSearchLine(text, 'local-first')?.length, text.indexOf(' lan'))
})

test("a hosts file follows its container's address, and keeps what the container has added until it stops", () => {
  const plan = planOf({
    web: { hostname: 'mail', domainname: 'example.org', extra_hosts: ['host=host-gateway'] },
  })
  const text = `${formatHosts(plan, plan.members[0] ?? assert.fail(), { id: '0123456789ab', mac: '02:01:23:45:67:89' })}192.0.2.1\tadded\n`
  const fill = (before: string, address: string) =>
    fillHostsFile(before, (mac) => (mac === '02:01:23:45:67:89' ? [address] : []))
  const moved = fill(fill(text, '10.48.0.2'), '10.48.0.3')
  assert.deepEqual(moved.match(/^[^#].*/gm)?.slice(-3), [
    '172.17.0.1\thost',
    '10.48.0.3\tmail.example.org mail',
    '192.0.2.1\tadded',
  ])
  assert.equal(
    fillHostsFile(moved, () => []),
    text.replace(/.*added\n/, ''),
  )
})

test('only the first up without names takes the services that no host has', () => {
  const all = ['db', 'web', 'job']
  assert.deepEqual(defaultServices(all, [placed('db', 'host-down')]), ['web', 'job'])
  assert.deepEqual(
    defaultServices(all, [
      placed('db', 'plain', true),
      placed('db', 'healthy'),
      placed('job', 'plain'),
    ]),
    ['web'],
  )
  assert.deepEqual(defaultServices(all, [placed('web', 'stopped', true)]), ['web'])
  assert.deepEqual(
    defaultServices(all, [placed('db', 'unknown'), placed('web', 'unknown', true)]),
    ['web', 'job'],
  )
})

test('a dependency is met, on its way, in need of the operator, or has failed', () => {
  const outlookOf = (dependency: Dependency, ...states: string[]) => {
    const { project } = planOf({ web: { depends_on: { db: dependency } } })
    return (
      findUnmetDependencies(
        project,
        ['web'],
        states.map((state) => placed('db', state)),
      )[0]?.outlook ?? 'met'
    )
  }
  const states = ['stopped', 'starting', 'healthy', 'unhealthy', 'completed', 'failed', 'host-down']
  const rowOf = (condition: Dependency['condition']) =>
    states.map((state) => outlookOf({ condition }, state)).join(' ')
  assert.equal(rowOf('service_started'), 'idle met met met met idle idle')
  assert.equal(rowOf('service_healthy'), 'idle progressing met failed idle idle idle')
  assert.equal(
    rowOf('service_completed_successfully'),
    'idle progressing progressing progressing met failed idle',
  )
  assert.equal(outlookOf({ condition: 'service_healthy' }, 'host-down', 'healthy'), 'met')
  assert.equal(outlookOf({ condition: 'service_healthy', required: false }), 'met')
})

test('a wait holds up only the services that depend on it', () => {
  const on = (name: string): Service => ({
    depends_on: { [name]: { condition: 'service_started' } },
  })
  const { project } = planOf({ edge: on('web'), web: on('api'), api: on('db'), db: {} })
  const waiting = ['edge', 'web', 'db']
  assert.deepEqual(
    startableServices(project, waiting, findUnmetDependencies(project, waiting, [])),
    ['db'],
  )
})
