/** Compares the containers of plain Compose on one host with those of starling on two, by lookups, connections and data. */

import { readFileSync } from 'node:fs'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { runShellCommand } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import type { Keys } from './draw-projects.ts'
import { lanNamesake, outsideAddress } from './hosts.ts'
import { startProxies } from './lookups.ts'

export interface Sites {
  readonly reference: DockerHost
  readonly cluster: readonly DockerHost[]
  readonly router: LabHost
}

export interface Verdict {
  readonly compared: number
  readonly differences: readonly string[]
  /** The differences that docs/reference/compose.md lists. */
  readonly known: readonly string[]
}

export interface Container {
  readonly host: DockerHost
  readonly id: string
  readonly name: string
  readonly hostname: string
  readonly createdAt: number
  readonly project: string
  /** Such as `shop/db`. */
  readonly service: string
  readonly number: string
  /** By the network's name. */
  readonly addresses: ReadonlyMap<string, string>
  readonly names: readonly string[]
  readonly ports: readonly string[]
  readonly primaryNetwork: string
  readonly resolvConf: string
}

interface Observation {
  readonly client?: Container
  /** A resolver, or a kind of connection. */
  readonly probe: string
  readonly subject: string
  readonly result: string
}

export interface Scope {
  readonly projects: readonly { name: string; file: { services: Record<string, Keys> } }[]
  /** Chooses the names to look up. */
  names?(ofRunning: readonly string[]): readonly string[]
  /** The file to leave in each of `dataPaths`. */
  readonly marker?: string
}

/** A named volume, a folder of the host, and an anonymous volume. */
export const dataPaths = ['/data', '/folder', '/anonymous'] as const

export async function compareWithCompose(
  sites: Sites,
  scope: Scope,
): Promise<Verdict & { readonly spread: readonly Container[] }> {
  const { reference, cluster } = sites
  const [alone = [], spread = []] = await Promise.all([[reference], cluster].map(inspectAll))
  // Each host numbers its containers from 1.
  const numbersOf = (all: readonly Container[], service: string) =>
    all.flatMap((each) => (each.service === service ? each.number : [])).sort()
  const numbered = alone
    .filter(({ service }) => `${numbersOf(alone, service)}` !== `${numbersOf(spread, service)}`)
    .flatMap(({ name, project }) => [name, name.slice(project.length + 1)])
  const others = [
    'example.test',
    'private.test',
    'nas',
    'printer',
    'nobody',
    'db.shop',
    'sql',
    'db.lan',
    'tasks.web',
  ]
  const names = (scope.names ?? ((all) => all))([
    ...new Set([...alone.flatMap((each) => each.names), ...others]),
  ]).filter((name) => !numbered.some((each) => name.startsWith(each)))
  const [expected = [], actual = []] = await Promise.all(
    [alone, spread].map((all) => observe(all, { names, marker: scope.marker }, sites)),
  )
  return { ...judge({ expected, actual }, spread, scope), spread }
}

interface Inspected {
  Id: string
  Name: string
  Created: string
  ResolvConfPath: string
  Mounts: { Source: string; Destination: string }[]
  Config: { Hostname: string; Labels: Record<string, string> }
  HostConfig: { NetworkMode: string; PortBindings: Record<string, { HostPort: string }[]> | null }
  NetworkSettings: {
    Networks: Record<
      string,
      { IPAddress: string; Aliases: string[] | null; Links: string[] | null }
    >
  }
}

async function inspectAll(hosts: readonly DockerHost[]): Promise<Container[]> {
  const inspect = async (host: DockerHost) => {
    const all: Inspected[] = JSON.parse(
      (await host.sh('docker ps -q | xargs -r docker inspect')) || '[]',
    )
    return all.map(
      ({
        Id,
        Name,
        Created,
        ResolvConfPath,
        Mounts,
        Config: { Hostname, Labels },
        HostConfig,
        NetworkSettings,
      }): Container => {
        const [project = '', service, number = ''] = ['project', 'service', 'container-number'].map(
          (key) => Labels[`com.docker.compose.${key}`],
        )
        const networks = Object.entries(NetworkSettings.Networks)
        const names = networks.flatMap(([network, { Aliases, Links }]) => [
          ...(Aliases ?? []),
          `${service}.${network}`,
          ...(Links ?? []).map((link) => link.replace(/.*:/, '')),
        ])
        return {
          host,
          project,
          number,
          id: Id.slice(0, 12),
          name: Name.slice(1),
          hostname: Hostname,
          primaryNetwork: HostConfig.NetworkMode,
          resolvConf: readFileSync(
            host.outerPathOf(
              Mounts.find(({ Destination }) => Destination === '/etc/resolv.conf')?.Source ??
                ResolvConfPath,
            ),
            'utf8',
          ),
          createdAt: Date.parse(Created),
          service: `${project}/${service}`,
          addresses: new Map(
            networks.flatMap(([network, { IPAddress }]) =>
              IPAddress ? [[network, IPAddress]] : [],
            ),
          ),
          names: [...names, Hostname].filter((name) => !/^[0-9a-f]{12}$/.test(name)),
          ports: HostConfig.PortBindings?.['81/tcp']?.map(({ HostPort }) => HostPort) ?? [],
        }
      },
    )
  }
  return (await Promise.all(hosts.map(inspect))).flat()
}

interface Probes {
  readonly names: readonly string[]
  readonly marker: string | undefined
}

async function observe(
  containers: readonly Container[],
  probes: Probes,
  { router }: Sites,
): Promise<Observation[]> {
  const inside: Observation[] = []
  const clients = [...containers]
  const work = async () => {
    for (let client = clients.pop(); client; client = clients.pop())
      inside.push(...(await observeFrom(client, containers, probes)))
  }
  await Promise.all(Array.from({ length: 8 }, work))
  const published = containers.map(async ({ host, service, ports: [port] }) => {
    const script = `busybox nc -w 3 ${host.host.address} ${port} -e true 2> /dev/null && echo open; true`
    return {
      probe: 'published',
      subject: service,
      result: port ? (await runShellCommand(router, script)).trim() : '',
    }
  })
  const counts = Array.from(
    Map.groupBy(containers, ({ service }) => service),
    ([subject, all]) => ({ probe: 'running', subject, result: String(all.length) }),
  )
  return [...inside, ...counts, ...(await Promise.all(published))]
}

async function observeFrom(
  client: Container,
  containers: readonly Container[],
  { names, marker }: Probes,
): Promise<Observation[]> {
  // Docker's networks have the same addresses on each host.
  const addressesOf = ({ host, addresses }: Container) =>
    [...addresses].flatMap(([network, address]) =>
      host === client.host || network === 'starling' ? address : [],
    )
  const ownerAt = new Map(
    containers.flatMap((each) => addressesOf(each).map((address) => [address, each])),
  )
  const peers = containers.filter(({ id }) => id !== client.id)
  const connect = (subject: string, targets: readonly string[]) =>
    `echo connect ${subject} $( ${targets.map((each) => `(nc -w 3 ${each} -e true && echo open) &`).join(' ')} wait) &`
  const readData = (path: string) =>
    `[ ! -d ${path} ] || { touch ${path}/${marker}; echo data ${path} $(ls ${path} | tr '\\n' ,); }`
  // musl runs in the background, because it waits for 5 s where an internal network refuses a name.
  // cat ends only after the last probe has written its line.
  const script = `${startProxies}
    httpd -p 0.0.0.0:81 -h /www 2> /dev/null || true
    {
    ${peers
      .map((each) =>
        connect(
          each.id,
          addressesOf(each).map((address) => `${address} 80`),
        ),
      )
      .join('\n')}
    ${[...new Set(peers.map(({ service }) => service.replace(/.*\//, '')))].map((name) => connect(name, [`${name} 80`])).join('\n')}
    ${connect('outside', [`${outsideAddress} 53`])}
    names='${[...names, ...peers.map(({ id }) => id)].join(' ')}'
    for name in $names; do echo musl $name $(musl-lookup $name all) & done
    echo musl itself $(musl-lookup $(hostname) all) &
    embedded=$(nc -w 3 127.0.0.11 53 -e true && echo yes)
    for name in $names; do
      echo glibc $name $(getent ahostsv4 $name)
      [ -z "$embedded" ] || echo nginx $name $(wget -qO- 127.0.0.1:82/?name=$name)
    done
    echo domain itself $(hostname -d)
    echo glibc itself $(getent ahostsv4 $(hostname))
    ${marker ? dataPaths.map(readData).join('\n') : ''}
    } | cat`
  const lines = await client.host.sh(
    `docker exec -i ${client.id} sh 2> /dev/null <<'END'\n${script}\nEND`,
  )
  return lines.split('\n').map((line) => {
    const [probe = '', subject = '', ...words] = line.split(' ')
    const owners = new Set(
      words
        .join(' ')
        .match(/\d+\.\d+\.\d+\.\d+/g)
        ?.map((each) => ownerAt.get(each) ?? each),
    )
    const services = Array.from(owners, (each) => (typeof each === 'string' ? each : each.service))
    const result = ['connect', 'domain', 'data'].includes(probe)
      ? (words[0] ?? '')
      : services.sort().join()
    const owner = peers.find(({ id }) => id === subject)
    return { client, probe, subject: owner ? `a container of ${owner.service}` : subject, result }
  })
}

function judge(
  { expected, actual }: Record<'expected' | 'actual', readonly Observation[]>,
  spread: readonly Container[],
  scope: Scope,
): Verdict {
  const keyOf = ({ client, probe, subject }: Observation) =>
    `${client?.service ?? 'LAN'}: ${probe} ${subject}`
  const wanted = Map.groupBy(expected, keyOf)
  const seen = new Set(actual.map(keyOf))
  const differences = [...wanted.keys()]
    .filter((key) => !seen.has(key))
    .map((key) => `${key} was not probed`)
  const known: string[] = []
  for (const each of actual) {
    const results = wanted.get(keyOf(each))?.map(({ result }) => result) ?? []
    const owner = ownerOfName(each, scope)
    const isAstray = owner === 'service' && each.result === lanNamesake
    if (results.includes(each.result) && !isAstray) continue
    // Unlike under Docker, a missing name of the project is not looked for on the LAN.
    const isKeptFromLan = owner && each.result === '' && results.includes(lanNamesake)
    const isKnown =
      !isAstray && (isKeptFromLan || isKnownDifference(each, results[0] ?? '', spread))
    const list = isKnown ? known : differences
    list.push(
      `${keyOf(each)} on ${each.client?.host.host.name}: "${each.result}", but "${results[0]}" with Compose`,
    )
  }
  return { compared: actual.length, differences, known }
}

/** Says whether the file of a client on starling's network has the name, for a service on that network or otherwise. */
function ownerOfName({ client, subject }: Observation, { projects }: Scope) {
  const { services = {} } = projects.find(({ name }) => name === client?.project)?.file ?? {}
  const { network_mode, networks = {} } = services[subject] ?? { network_mode: 'absent' }
  const isMember = !network_mode && `${Object.keys(networks as Keys)}` !== 'quiet'
  if (!client?.resolvConf.includes('starling')) return undefined
  if (isMember) return 'service'
  return JSON.stringify(services).includes(`"${subject}"`) ? 'other' : undefined
}

function isKnownDifference(
  { client, probe, subject, result }: Observation,
  expected: string,
  spread: readonly Container[],
): boolean {
  if (!client || probe === 'connect') return false
  // Without a way to the outside, no public domain comes before the tasks.
  if (subject === 'tasks.web') return expected === '' && result.endsWith('/web')
  // Docker itself answers the ids of the host's containers, and the own names of those of other projects.
  const isAskedAsWritten = probe === 'nginx' || client.resolvConf.includes('127.0.0.11')
  // It also answers those of the client's own project, if they have left its networks since its creation.
  const isStranger = ({ project, createdAt }: Container) =>
    project !== client.project || (expected === '' && createdAt > client.createdAt)
  const isAnsweredByDocker = (each: Container) =>
    each.host === client.host &&
    result.includes(each.service) &&
    (subject === `a container of ${each.service}` ||
      (isStranger(each) && [each.name, each.hostname].includes(subject)))
  // On an external network that it has, Docker answers another project's service from this host alone.
  const isNeighbour = ({ host, project, service, addresses }: Container) =>
    host === client.host &&
    project !== client.project &&
    result.includes(service) &&
    addresses.keys().some((network) => network !== 'starling' && client.addresses.has(network))
  const isPart = result.split(',').every((service) => expected.split(',').includes(service))
  if (isAskedAsWritten && isPart && spread.some(isNeighbour)) return true
  // Only a container that is younger than the client may hide another one.
  const mayAnswer = ({ createdAt }: Container) => expected === '' || createdAt > client.createdAt
  return isAskedAsWritten && spread.filter(mayAnswer).some(isAnsweredByDocker)
}
