/** Tests the decisions that `starling compose` takes before it starts anything. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parse } from 'yaml'
import { fillHostsFile } from '../../../../src/features/compose/core/hosts-file.ts'
import {
  findMissingCompanion,
  findProtection,
  findReroutedServices,
  findSplitVolumes,
  networkWarnings,
} from '../../../../src/features/compose/core/plan/limits.ts'
import { formatHosts } from '../../../../src/features/compose/core/plan/mounts.ts'
import { planNetworks } from '../../../../src/features/compose/core/plan/networks.ts'
import {
  formatOverride,
  isSameProject,
} from '../../../../src/features/compose/core/plan/override.ts'
import {
  fillInLinks,
  placeholderLink,
} from '../../../../src/features/compose/core/plan/printed-links.ts'
import { parseProject, type Service } from '../../../../src/features/compose/core/plan/project.ts'
import { formatResolvConf } from '../../../../src/features/compose/core/plan/resolv-conf.ts'
import { resolvConfMigration } from '../../../../src/migrations/compose-resolv-conf.ts'
import { parsePrefixOrThrow } from '../../../core/fixtures.ts'
import { planOf } from './plans.ts'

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
  const together = { here: ['web', 'job'], elsewhere: [] }
  assert.deepEqual(
    [networkWarnings(plan, together), findSplitVolumes(plan.project, together)],
    [[], []],
  )
  const apart = { here: ['web'], elsewhere: ['job'] }
  assert.match(networkWarnings(plan, apart).join('\n'), /^.*10\.9\.0\.5 of job.*$/)
  assert.deepEqual(findSplitVolumes(plan.project, apart), [
    { source: 'uploads', ours: ['web'], theirs: ['job'] },
  ])
  const onNfs = new Map([['uploads', { driver_opts: { type: 'nfs4' } }]])
  assert.deepEqual(findSplitVolumes({ ...plan.project, volumes: onNfs }, apart), [])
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
    formatOverride(plan, { here: ['web'], links: [] }),
    /dns_opt: !override \["attempts:2"]/,
  )
  const text = formatResolvConf(plan, plan.members[0] ?? assert.fail())
  assert.match(text, /\nnameserver \S+\nsearch laN\noptions ndots:3\n$/)
})

test('a member asks Docker only if the host cannot ask its resolver for it', () => {
  const nameserverOf = (web: Service) => {
    const plan = planOf({ web }, { fixed: { ipam: { config: [{ subnet: '10.9.0.0/24' }] } } })
    return /^nameserver (.*)/m.exec(formatResolvConf(plan, plan.members[0] ?? assert.fail()))?.[1]
  }
  const dns = ['192.0.2.53']
  for (const web of [{}, { dns }, { cap_add: ['NET_ADMIN'] }])
    assert.equal(nameserverOf(web), '169.254.83.53')
  for (const web of [
    { dns, cap_add: ['NET_ADMIN'] },
    { dns, networks: { fixed: null } },
    { dns: ['127.0.0.1'] },
    { dns: ['10.48.4.2'] },
  ])
    assert.equal(nameserverOf(web), '127.0.0.11')
})

test('a resolv.conf of 0.5.0 loses the domains that Docker answers, in either order, and only once', () => {
  const [ours, local, last] = ['anywhere', '0badcafe', 'last'].map(
    (each) => `${each}.here.starling.internal`,
  )
  const web = { project: 'shop', service: 'web', labels: ['starling.networks={"networks":[]}'] }
  const migrate = resolvConfMigration([web], parsePrefixOrThrow('10.48.0.0/22'))
  const migrated = `search ${ours} laN\nnameserver 10.48.0.1\noptions use-vc\n`
  for (const first of [`${ours} ${local}`, `${local} ${ours}`]) {
    const text = `search ${first} lan ${last}\nnameserver 127.0.0.11\noptions use-vc\n`
    assert.equal(migrate('compose-shop.web.1.ab.resolv', text), migrated)
    assert.match(migrate('compose-shop.lost.1.ab.resolv', text) ?? '', /nameserver 127/)
  }
  assert.equal(migrate('compose-shop.web.1.ab.resolv', migrated), undefined)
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

test("starling's network is the default one, unless that would join two services", () => {
  const nameWith = (other: Service) =>
    planOf(
      { a: { networks: { ours: null } }, other },
      { ours: { name: 'starling', external: true } },
    ).networks[1]?.name
  assert.equal(nameWith({ networks: { default: null, ours: null } }), 'shop_default')
  assert.equal(nameWith({}), 'shop/starling')
})

test('a network with a subnet or a bridge of its own keeps the route, or the operator hears why not', () => {
  const networks = {
    fixed: { name: 'vpn', ipam: { config: [{}] } },
    named: { driver_opts: { 'com.docker.network.bridge.name': 'br0' } },
    mesh: { driver: 'overlay' },
  }
  const services = { a: { networks: { fixed: null } }, b: { networks: { named: null } } }
  const plan = planOf(services, networks)
  assert.deepEqual(
    plan.networks.map(({ fate, keepsRoute = false }) => `${fate} ${keepsRoute}`),
    ['replaced false', 'kept true', 'kept true', 'replaced false'],
  )
  const scope = ['a', 'b']
  assert.deepEqual(findReroutedServices(plan, scope), [])
  const old = planOf(services, networks, { dockerVersion: '20.10.24' })
  assert.deepEqual(findReroutedServices(old, scope), [
    {
      cause: 'the default route of a would lead past the network fixed and your rules for it',
      fix: 'take the project down, and give the network a name that sorts before starling',
    },
  ])
  const isWarnedWith = (composeVersion: string) =>
    findReroutedServices(planOf(services, networks, { composeVersion }), scope).length > 0
  const versions = ['2.24.4', 'v2.33.0', '2.33.1', '2.40.1+ds1', '5.5.1', 'dev']
  assert.deepEqual(versions.filter(isWarnedWith), ['2.24.4', 'v2.33.0'])
  const gateways = ['10.48.0.1', 'fd00::1']
  const dualStack = planOf(services, networks, { dockerVersion: '20.10.24', gateways })
  assert.deepEqual(
    findReroutedServices(dualStack, scope).map(({ fix }) =>
      fix.replace(/.* give the network /, ''),
    ),
    [
      'enable_ipv6 with an IPv6 subnet and a name that sorts before starling',
      'enable_ipv6 with an IPv6 subnet',
    ],
  )
})

test('gateway priorities change only the services whose default route may have been wrong', () => {
  const driver_opts = { 'com.docker.network.bridge.name': 'br0' }
  const networks = {
    late: { name: 'vpn', driver_opts },
    early: { driver_opts },
    lan: { driver: 'macvlan' },
    inner: { internal: true },
  }
  const isChanged = (key: string): boolean => {
    const [before, after] = ['27.5.1', '28.5.2'].map((dockerVersion) =>
      formatOverride(
        planOf({ a: { networks: { [key]: null, inner: null } } }, networks, { dockerVersion }),
        {
          here: ['a'],
          links: [],
        },
      ),
    )
    return before !== after
  }
  assert.deepEqual(['late', 'early', 'lan', 'default'].filter(isChanged), ['late', 'early'])
})

test('text comes from Compose and returns to it unchanged', () => {
  const alias = 'a$b: \u0085"'
  const printed = {
    name: 'shop',
    services: { web: { networks: { default: { aliases: [alias.replace('$', '$$$$')] } } } },
  }
  const web = parseProject(JSON.stringify(printed)).services.get('web') ?? {}
  assert.deepEqual(web.networks?.default?.aliases, [alias])
  const override = formatOverride(planOf({ web }), { here: ['web'], links: [] })
  assert.ok(override.includes('a$$b') && !override.includes('\u0085'), override)
})

test('a project is the same if only the keys of the override differ', () => {
  const projectWith = (keys: Service, name = 'shop') => ({
    ...planOf({ db: { image: 'db', ...keys } }).project,
    name,
  })
  const read = projectWith({ labels: { a: 'b' } })
  const isSame = (keys: Service, name?: string) =>
    isSameProject({ read, merged: projectWith(keys, name) })
  const labels = { a: 'b', 'starling.networks': '{}' }
  assert.ok(isSame({ labels, dns: ['169.254.83.53'], networks: {} }))
  assert.ok(!isSame({ labels }, 'deploy'))
  assert.ok(!isSame({ labels, volumes: [{ type: 'bind', source: '/', target: '/data' }] }))
})

test('a printed file has its links once, and gives them to each service', () => {
  const service = { external_links: [placeholderLink] }
  const links = ['nowhere:db', 'nowhere:a$b']
  const yaml = fillInLinks(
    ['a', 'b'].map((name) => `${name}:\n  external_links:\n    - ${placeholderLink}\n`).join(''),
    links,
  )
  const expected = { external_links: ['nowhere:db', 'nowhere:a$$b'] }
  assert.deepEqual(parse(yaml), { a: expected, b: expected })
  assert.equal(yaml.match(/nowhere:db/g)?.length, 1)
  assert.deepEqual(JSON.parse(fillInLinks(JSON.stringify(service), links)), expected)
})

test("with --compatibility, a link's numbered names have underscores", () => {
  const { project, host } = planOf({ web: { links: ['db'] }, db: { container_name: 'store' } })
  const [web] = planNetworks({ ...project, separator: '_' }, host).members
  assert.deepEqual(
    web?.declaration.links?.map(([alias]) => alias),
    ['db_1', 'shop_db_1'],
  )
})
