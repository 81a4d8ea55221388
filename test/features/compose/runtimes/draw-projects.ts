/** Draws two Compose projects that use the same names and share an external network, and places them on two hosts. */

import type { Random } from '../../../../simulations/sim/random.ts'
import { outsideAddress } from './hosts.ts'
import { idle } from './operator.ts'

export type Keys = Record<string, unknown>

export interface PlacedProject {
  readonly name: string
  readonly file: {
    readonly services: Record<string, Keys>
    readonly networks: Record<string, unknown>
  }
  /** The indexes of each service's hosts. */
  readonly hosts: Record<string, readonly number[]>
}

export const externalNetwork = 'proxy'
/** Machines of the LAN, of which all but the first have namesakes in the projects. */
export const lanNames = ['nas', 'db', 'sql', 'later']
const serviceNames = ['db', 'web', 'edge', 'job_queue', 'api.v2']
export const aliases = ['sql', 'cache', 'db', 'db.example.org', 'example.test']
const bridgeOption = (name: string, value: string) => ({
  driver_opts: { [`com.docker.network.${name}`]: value },
})

export const drawProjects = (random: Random): PlacedProject[] => [
  drawProject(random, { name: 'shop', number: 1, size: 3 + random.below(3) }),
  drawProject(random, { name: 'blog', number: 2, size: 2 }),
]

function drawProject(
  random: Random,
  { name, number, size }: { name: string; number: number; size: number },
): PlacedProject {
  const maybe = (probability: number, keys: Keys): Keys => (random.chance(probability) ? keys : {})
  const subnet = `10.200.${number}`
  const drawNetwork = (key: string): Keys => ({
    ...maybe(key === 'back' ? 0.6 : 0.15, { internal: true }),
    ...maybe(0.2, { name: `${key}-of-${name}` }),
    ...maybe(0.2, { driver: 'bridge', attachable: true, labels: { tier: key } }),
    ...maybe(0.1, bridgeOption('driver.mtu', '1400')),
    ...maybe(0.15, bridgeOption('bridge.host_binding_ipv4', '127.0.0.1')),
  })
  const all: Record<string, Keys> = {
    default: drawNetwork('default'),
    front: drawNetwork('front'),
    back: drawNetwork('back'),
    [externalNetwork]: { external: true },
    fixed: {
      ...drawNetwork('fixed'),
      ipam: { config: [{ subnet: `${subnet}.0/24` }] },
      ...maybe(0.3, {
        enable_ipv6: true,
        ipam: { config: [{ subnet: `${subnet}.0/24` }, { subnet: `fd00:${number}::/64` }] },
      }),
    },
    quiet: bridgeOption('bridge.enable_icc', 'false'),
  }
  const keys = [
    'default',
    ...random.sample(['front', 'back', externalNetwork], 1 + random.below(3)),
  ]
  if (random.chance(0.3)) keys.push('fixed')
  if (random.chance(0.15)) keys.push('quiet')

  const services: Record<string, Keys> = {}
  const hosts: Record<string, number[]> = {}
  const singles: string[] = []
  for (const [at, service] of serviceNames.slice(0, size).entries()) {
    const [earlier] = random.sample(singles, 1)
    const own = random.sample(keys, 1 + random.below(3))
    const copies =
      own.includes('quiet') || random.chance(0.7)
        ? 'one'
        : random.chance(0.6)
          ? 'on both hosts'
          : 'replicas'
    const ifSingle = (probability: number, more: Keys) =>
      copies === 'one' ? maybe(probability, more) : {}
    // A network that only Docker connects cannot span hosts, and neither can a shared namespace.
    hosts[service] =
      copies === 'on both hosts' ? [0, 1] : [own.includes('quiet') ? 0 : random.below(2)]
    if (earlier && random.chance(0.15)) {
      const [mode] = random.sample(
        [`service:${earlier}`, `service:${earlier}`, 'none', 'bridge'],
        1,
      )
      services[service] = {
        network_mode: mode,
        ...(mode?.startsWith('service:') && { command: idle }),
      }
      hosts[service] = hosts[earlier] ?? []
      continue
    }
    const isOnNewDocker = !hosts[service].includes(0)
    const attach = (key: string): Keys => ({
      ...maybe(0.4, { aliases: random.sample(aliases, 1 + random.below(2)) }),
      ...maybe(0.15, { priority: random.below(100) }),
      ...(isOnNewDocker && maybe(0.15, { gw_priority: random.below(3) })),
      ...(isOnNewDocker && maybe(0.05, { interface_name: `to-${key}` })),
      ...(key === 'fixed' && ifSingle(0.6, { ipv4_address: `${subnet}.${100 + at}` })),
      ...(key === 'fixed' && ifSingle(0.2, { link_local_ips: [`169.254.${number}.${at + 1}`] })),
    })
    services[service] = {
      ...maybe(0.85, { networks: Object.fromEntries(own.map((key) => [key, attach(key)])) }),
      ...(copies === 'replicas' && { deploy: { replicas: 2 } }),
      ...maybe(0.3, {
        hostname: random.sample(
          [`host${at}`, `host${at}.${name}.test`, 'cache', 'example.test', 'nas'],
          1,
        )[0],
      }),
      ...maybe(0.1, { domainname: 'corp.test' }),
      ...ifSingle(0.3, {
        container_name: random.sample(
          [`${name}.box${at}`, `${name}_box${at}`, ...(number === 2 ? [service] : [])],
          1,
        )[0],
      }),
      ...ifSingle(0.1, { mac_address: `02:00:00:00:0${number}:0${at}` }),
      ...ifSingle(0.35, { ports: [`${8_000 + 10 * number + at}:81`] }),
      ...maybe(0.1, { expose: ['80'] }),
      ...maybe(0.15, { dns: [outsideAddress] }),
      ...maybe(0.15, { dns_search: ['office'] }),
      ...maybe(0.1, { dns_opt: ['use-vc', 'timeout:3'] }),
      ...maybe(0.15, { extra_hosts: ['sql=192.0.2.77', 'nobody:host-gateway'] }),
      ...maybe(0.1, { read_only: true, tmpfs: ['/tmp', '/var/lib/nginx'] }),
      ...(number === 2 &&
        hosts[service].length === 1 &&
        maybe(0.2, { external_links: ['web:upstream'] })),
      ...(earlier && maybe(0.3, { depends_on: [earlier] })),
      ...(earlier && maybe(0.25, { links: [`${earlier}:linked`] })),
    }
    if (copies === 'one') singles.push(service)
  }
  const file = { services, networks: Object.fromEntries(keys.map((key) => [key, all[key]])) }
  for (const each of Object.values(services)) each.image = 'stand-in'
  return { name, hosts, file }
}
