/** Prepares the hosts for the benchmark `fast-path`, and controls their agents. */

import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import {
  addNamespace,
  eth0AddressIn,
  ip,
  pidsIn,
  runInNamespace,
} from '../simulations/lab/iproute.ts'
import type { Lab } from '../simulations/lab/lab.ts'
import { kill } from '../simulations/lab/leftovers.ts'
import { until } from '../simulations/lab/poll.ts'
import { runAllowingFailure } from '../simulations/lab/programs.ts'
import { firewallOfUp } from './cluster.ts'
import {
  addContainer,
  addDockerRules,
  containerPort,
  type DualStackContainer,
  type Family,
  families,
  finishContainer,
} from './docker-stand-in.ts'
import type { ByHost } from './packets.ts'

export type Hosts = ByHost<LabHost>

/** The settings that `starling up` writes, plus an IPv6 pool. Forwarding of DNS is off, because the lab has no resolver. */
const flagsOfUp = [
  ...['--pool', '10.48.0.0/12', '--pool', 'fd00:10::/48'],
  ...firewallOfUp,
  ...['--dns', '--dns-resolver', 'none'],
]

const flowtableDevices = ['eth0', 'starling-x', containerPort]

const patienceMs = 120_000

export async function addLans(lab: Lab): Promise<void> {
  for (const lan of [1, 2]) {
    await lab.addLan(lan)
    // A bridge borrows the MAC address of a port, so a further host could interrupt the router.
    await ip(`-n ${lab.name}-switch link set br${lan} address 02:00:00:00:00:0${lan}`)
  }
}

export async function addHosts(lab: Lab): Promise<Hosts> {
  const first = await addHost(lab, 1)
  // The switch shares the cores, and a real one would cost the hosts nothing.
  const settings = ['iptables', 'ip6tables'].map((each) => `net.bridge.bridge-nf-call-${each}=0`)
  await runInNamespace(first.switch, 'sysctl', '-qw', ...settings)
  return { first, near: await addHost(lab, 1), far: await addHost(lab, 2) }
}

async function addHost(lab: Lab, lan: number): Promise<LabHost> {
  const host = await lab.addHost()
  await lab.moveToLan(host, lan)
  await addDockerRules(host.namespace)
  return host
}

/** Resolves once the hosts on the LAN route directly, and the third is reached through the tunnel. */
export async function startAgents(
  hosts: Hosts,
  program: string,
  flags: readonly string[],
): Promise<void> {
  const seed = await eth0AddressIn(hosts.first)
  for (const host of Object.values(hosts))
    await host.startAgent(['--seed', seed, ...flagsOfUp, ...flags], program)
  for (const host of Object.values(hosts)) {
    const { level, msg } = await host.waitForLogLine(
      'note in-sync',
      ({ code, level }) => code === 'in-sync' || level === 'exit',
      { timeoutMs: patienceMs },
    )
    if (level === 'exit') throw new Error(`${host.name}: ${msg}`)
    await host.callApi('Status', { wait: true, timeoutMs: patienceMs }, 2 * patienceMs)
    const wanted = host === hosts.far ? 'starling-x,starling-x' : 'eth0,starling-x'
    for (const family of families) {
      const isRouted = async () => (await devicesOfRoutes(host, family)).join() === wanted
      await until(`${host.name} routes IPv${family} by ${wanted}`, isRouted, patienceMs, slowly)
    }
  }
}

export async function stopAgents({ hosts }: Lab): Promise<void> {
  await Promise.all(hosts.map((host) => host.stopAgent()))
  for (const host of hosts) host.logLines.length = 0
}

/** From five nodes on, the kernel also records which paths carry traffic. */
export async function growToFiveNodes(
  lab: Lab,
  { first, near }: Hosts,
  program: string,
): Promise<void> {
  for (const host of [await addHost(lab, 1), await addHost(lab, 1)])
    await host.startAgent(['--seed', await eth0AddressIn(first), ...flagsOfUp], program)
  for (const host of [first, near]) await waitForTables(host, ['paths'])
}

/** The two hosts on the LAN encrypt between them and keep their tunnel to the third, so they have every table. */
export async function switchAllFeaturesOn({ first, near }: Hosts, program: string): Promise<void> {
  const flags = [...flagsOfUp, '--fast-path', '--isolate', 'projects', '--encrypt', 'on']
  for (const host of [first, near]) {
    await host.stopAgent()
    await host.startAgent(flags, program)
    await waitForTables(host, ['policy'])
  }
  await addJob(first, 'service', 'starling.address=auto')
  for (const host of [first, near])
    await waitForTables(host, ['dns', 'encrypt', 'fast', 'paths', 'services', 'tunnel'])
}

/** The label gives the hosts the same rules as a project of `starling compose`. */
export const addIsolatedContainers = async (hosts: Hosts): Promise<ByHost<DualStackContainer>> => ({
  first: await addJob(hosts.first, 'isolated', 'starling.allow=ops'),
  near: await addJob(hosts.near, 'isolated', 'starling.allow=ops'),
  far: await addJob(hosts.far, 'isolated', 'starling.allow=ops'),
})

async function addJob(host: LabHost, job: string, label: string): Promise<DualStackContainer> {
  const runtime = new CniRuntime(host)
  const namespace = `${host.namespace}-${job}`
  await runtime.install()
  await addNamespace(namespace)
  const args = `IgnoreUnknown=1;NOMAD_JOB_ID=${job};NOMAD_GROUP_NAME=web;${label}`
  const attachment = { id: job, ifname: 'eth0', netns: `/run/netns/${namespace}`, args }
  const [four, six] = (await runtime.add(attachment, patienceMs)).ips
  return finishContainer(namespace, { 4: four?.address ?? '', 6: six?.address ?? '' })
}

/** Resolves once each host's policy admits all `containers`, and trusts the mark that its forward table gives. */
export async function waitForIsolation(
  hosts: Hosts,
  containers: ByHost<DualStackContainer>,
): Promise<void> {
  for (const { name, namespace } of Object.values(hosts)) {
    const list = (table: string) =>
      runInNamespace(namespace, 'nft', `list table inet starling-${table}`)
    const isSettled = async () => {
      const policy = await list('policy')
      const [mark] = /ct mark \w+ accept/.exec(policy) ?? []
      const admitsAll = Object.values(containers).every((each) => policy.includes(each[4].address))
      return admitsAll && mark !== undefined && (await list('forward')).includes(mark)
    }
    await until(`${name} judges connections once`, isSettled, patienceMs, slowly)
  }
}

function waitForTables({ namespace }: LabHost, parts: readonly string[]): Promise<unknown> {
  const hasAll = async () => {
    const listing = await runInNamespace(namespace, 'nft', 'list tables')
    return parts.every((part) => listing.includes(`starling-${part}`))
  }
  return until(`${namespace} has the tables of ${parts.join(', ')}`, hasAll, patienceMs, slowly)
}

export const addContainers = async (hosts: Hosts): Promise<ByHost<DualStackContainer>> => ({
  first: await addContainerTo(hosts.first),
  near: await addContainerTo(hosts.near),
  far: await addContainerTo(hosts.far),
})

/** Stops the agents and their children until disposal, so that their own work stays out of a measurement. */
export async function freezeAgents({ hosts }: Lab): Promise<Disposable> {
  const byHost = await Promise.all(hosts.map(({ namespace }) => pidsIn(namespace)))
  const signalAll = (signal: NodeJS.Signals): void => {
    for (const pid of byHost.flat()) kill(pid, signal)
  }
  signalAll('SIGSTOP')
  return { [Symbol.dispose]: () => signalAll('SIGCONT') }
}

/** Like `freezeAgents`, at a moment when each host's flowtable has all its devices. */
export function freezeAgentsWithFlowtables(lab: Lab, hosts: Hosts): Promise<Disposable> {
  const areReady = async () =>
    (await Promise.all(Object.values(hosts).map(hasFlowtable))).every(Boolean)
  const attempt = async (): Promise<Disposable | undefined> => {
    if (!(await areReady())) return undefined
    const frozen = await freezeAgents(lab)
    // An agent may have been rewriting its table.
    if (await areReady()) return frozen
    frozen[Symbol.dispose]()
    return undefined
  }
  return until(`each flowtable has ${flowtableDevices.join(', ')}`, attempt, 30_000, slowly)
}

/** Each poll starts programs, which is slow in the emulated machine. */
const slowly = { pauseMs: 1_000 }

const devicesOfRoutes = async (host: LabHost, family: Family): Promise<string[]> =>
  (await host.routes(family)).flatMap(({ type, dev }) => (type || !dev ? [] : [dev])).sort()

async function addContainerTo(host: LabHost): Promise<DualStackContainer> {
  const { leases } = await host.callApi('AllocateLease', { id: 'bench' })
  const addressOf = (family: Family): string => {
    const lease = leases.find(({ address }) => address.includes(':') === (family === 6))
    if (!lease) throw new Error(`${host.name} has granted no IPv${family} address`)
    return lease.subnet.replace(/^[^/]+/, lease.address)
  }
  const namespace = `${host.namespace}-container`
  const container = await addContainer({
    namespace,
    outside: host.namespace,
    bridge: 'starling0',
    addresses: { 4: addressOf(4), 6: addressOf(6) },
  })
  for (const { gateway } of (await host.callApi('Status')).subnets)
    await ip(`-n ${namespace} route add default via ${gateway}`)
  return container
}

async function hasFlowtable({ namespace }: LabHost): Promise<boolean> {
  const list = ['ip', 'netns', 'exec', namespace, 'nft', 'list table inet starling-fast']
  const [devices = ''] = /devices = \{[^}]*/.exec((await runAllowingFailure(list)).stdout) ?? []
  return flowtableDevices.every((device) => devices.includes(device))
}
