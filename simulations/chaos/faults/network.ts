/** Injects faults into the network between hosts, such as partitions, packet loss and links without a carrier. */

import { setTimeout as sleep } from 'node:timers/promises'
import { compileCProgram } from '../../lab/compiler.ts'
import { ip } from '../../lab/iproute.ts'
import { LineBasedProcess } from '../../lab/line-program.ts'
import { repeatInBackground } from '../../lab/poll.ts'
import type { ChaosCluster } from '../chaos-cluster.ts'
import type { ChaosHost } from '../chaos-host.ts'
import { addNftCounters } from '../counters.ts'
import { areTooFarApartInRing } from '../plan/ring.ts'
import type { FaultInjector, FaultRepairFunction } from './fault.ts'

const flapIntervalMs = 1_000
const stepIntervalMsMin = 300
const unusedMac = '02:00:00:00:00:fe'
/** The minimum and maximum delay that the `delay` fault adds. */
const delayRangeMs = [20, 120] as const

export const partitionCluster: FaultInjector = ({ cluster, fault, hosts }) =>
  dropFrames(cluster, fault.id, isolationRules(cluster, hosts))

export const partitionPair: FaultInjector = async ({ cluster, fault, hosts }) => {
  const [one, other] = macs(hosts) as [string, string]
  return dropFrames(cluster, fault.id, [...dropRulesBetween([one], [other])])
}

export const partitionNetworkIntoRing: FaultInjector = async ({ cluster, fault, hosts }) => {
  const all = macs(hosts)
  const rules = hosts.flatMap((one, at) => {
    const far = hosts.flatMap((other, index) =>
      areTooFarApartInRing(fault.hosts, one.number, other.number) ? [all[index] ?? ''] : [],
    )
    const set = `{ ${far.join(', ')} }`
    return far.length === 0 ? [] : [`ether saddr ${all[at]} ether daddr ${set} counter drop`]
  })
  return dropFrames(cluster, fault.id, rules)
}

/** Disconnects the hosts one by one, then reconnects them in reverse order. */
export const disconnectHostsInSequence: FaultInjector = async ({ cluster, fault, hosts }) => {
  const intervalMs = Math.max(stepIntervalMsMin, fault.forMs / (2 * hosts.length))
  const repairs: FaultRepairFunction[] = []
  let isOver = false
  let count = 0
  const sequence = (async () => {
    for (const [at, host] of hosts.entries()) {
      repairs.push(await dropFrames(cluster, `${fault.id}_${at}`, isolationRules(cluster, [host])))
      if (isOver) break
      await sleep(intervalMs)
    }
    while (repairs.length > 0) {
      count += (await repairs.pop()?.())?.count ?? 0
      if (!isOver) await sleep(intervalMs)
    }
  })()
  return async () => {
    isOver = true
    await sequence
    return { what: droppedFramesLabel, count }
  }
}

/** Delays a host's frames, by inserting a relay program between its port and the switch. */
export const addLatency: FaultInjector = async ({ cluster, fault, host }) => {
  const port = await switchPortOf(cluster, host)
  const near = `near${fault.id}`
  const far = `far${fault.id}`
  const inside = (command: string) => ip(`-n ${cluster.daemonNamespace} ${command}`)
  await inside(`link add ${near} type veth peer name ${far}`)
  await inside(`link set ${near} up`)
  let passed = 0
  const program = compileCProgram(new URL('../relay.c', import.meta.url))
  const command = [program, port, near, ...delayRangeMs.map(String)]
  const relay = await LineBasedProcess.startInNamespace(
    cluster.daemonNamespace,
    command,
    ([count]) => {
      passed = Number(count)
    },
  )
  await inside(`link set ${port} nomaster`)
  await inside(`link set ${far} master ${await cluster.switchName()} up`)
  return async () => {
    await inside(`link del ${near}`)
    await inside(`link set ${port} master ${await cluster.switchName()}`)
    await relay.stop()
    return { what: 'frames that were late', count: passed }
  }
}

export const limitBandwidth: FaultInjector = async ({ cluster, host }) => {
  const port = await switchPortOf(cluster, host)
  const tc = (command: string) => ip(`netns exec ${cluster.daemonNamespace} tc ${command}`)
  await tc(`qdisc add dev ${port} root tbf rate 100kbit burst 8kb latency 200ms`)
  return async () => {
    const shown = await tc(`-s -j qdisc show dev ${port}`)
    await tc(`qdisc del dev ${port} root`)
    const [qdisc] = JSON.parse(shown) as { overlimits: number }[]
    return { what: 'times over its limit', count: qdisc?.overlimits ?? 0 }
  }
}

export const reduceMtu: FaultInjector = async ({ host }) => {
  await host.ip('link set eth0 mtu 1280')
  return async () => {
    const shown = await host.ip('-j link show dev eth0')
    await host.ip('link set eth0 mtu 1500')
    return { what: 'an MTU of 1280', count: shown.includes('"mtu":1280') ? 1 : 0 }
  }
}

/** Moves the host to an unused address on the same LAN. */
export const changeHostAddress: FaultInjector = async ({ fault, host }) => {
  const other = `192.168.77.${60 + (fault.id % 60)}`
  await replaceAddress(host, { from: host.address, to: other })
  return async () => {
    const shown = await host.ip('-j address show dev eth0')
    await replaceAddress(host, { from: other, to: host.address })
    return { what: 'another address', count: shown.includes(other) ? 1 : 0 }
  }
}

/** Moves the host to another LAN. The switch acts as the router between the two. */
export const moveToOtherLan: FaultInjector = async ({ cluster, fault, host }) => {
  const lan = `10.77.${fault.id % 250}`
  const router = `dev ${await cluster.switchName()}`
  const inSwitch = `-n ${cluster.daemonNamespace} address`
  const forward = (on: 0 | 1) =>
    ip(`netns exec ${cluster.daemonNamespace} sysctl -qw net.ipv4.ip_forward=${on}`)
  await ip(`${inSwitch} add ${lan}.1/24 ${router}`)
  await forward(1)
  await replaceAddress(host, { from: host.address, to: `${lan}.2` })
  return async () => {
    const routes = await host.ip('route show proto 83')
    await replaceAddress(host, { from: `${lan}.2`, to: host.address })
    await ip(`${inSwitch} del ${lan}.1/24 ${router}`)
    // This fault turned the lab's switch into a router. Turn its forwarding off again, unless another host is still on
    // a routed network (10.77.x.x).
    if (!(await ip(`${inSwitch} show ${router}`)).includes(' 10.77.')) await forward(0)
    return { what: 'routes through a tunnel', count: routes.split('encap').length - 1 }
  }
}

/** Gives the first host a wrong MAC address for the second, as if the second's network card had been replaced. */
export const corruptNeighbourEntry: FaultInjector = async ({ hosts }) => {
  const [host, other] = hosts as [ChaosHost, ChaosHost]
  const setNeighbour = (mac: string, state: string) =>
    host.ip(`neigh replace ${other.address} lladdr ${mac} dev eth0 nud ${state}`)
  await setNeighbour(unusedMac, 'permanent')
  const shown = await host.ip(`-j neigh show to ${other.address}`)
  return async () => {
    await setNeighbour(other.mac, 'stale')
    return { what: 'neighbours that are nobody', count: shown.includes(unusedMac) ? 1 : 0 }
  }
}

export const blockOneDirection: FaultInjector = async ({ cluster, fault, host }) => {
  return dropFrames(cluster, fault.id, [`ether saddr ${host.mac} counter drop`])
}

/** Disconnects and reconnects the hosts repeatedly until the fault is repaired. */
export const flapLink: FaultInjector = async (victims) => {
  let count = 0
  const stop = repeatInBackground(async () => {
    const repair = await partitionCluster(victims)
    await sleep(flapIntervalMs)
    count += (await repair()).count
  }, flapIntervalMs)
  return () => stop().then(() => ({ what: droppedFramesLabel, count }))
}

export const addPacketLoss: FaultInjector = async ({ cluster, fault, host }) => {
  const percent = 10 + Math.round(fault.share * 20)
  return dropFrames(cluster, fault.id, [
    `ether saddr ${host.mac} numgen random mod 100 < ${percent} counter drop`,
  ])
}

export const dropCarrier: FaultInjector = async ({ cluster, host }) => {
  const port = await switchPortOf(cluster, host)
  await ip(`-n ${cluster.daemonNamespace} link set ${port} down`)
  const shown = await host.ip('-j link show dev eth0')
  const hasNoCarrier = shown.includes('NO-CARRIER')
  return async () => {
    await ip(`-n ${cluster.daemonNamespace} link set ${port} up`)
    return { what: 'no carrier', count: hasNoCarrier ? 1 : 0 }
  }
}

const droppedFramesLabel = 'frames that were dropped'

/**
 * Installs drop rules on the switch, and returns a function that removes them. Rules must match hosts by MAC address,
 * because container traffic does not carry the hosts' IP addresses.
 */
export async function dropFrames(
  cluster: ChaosCluster,
  id: number | string,
  rules: readonly string[],
): Promise<FaultRepairFunction> {
  const chain = { table: `bridge chaos${id}`, hook: 'forward priority 0' }
  const counters = await addNftCounters(cluster.daemonNamespace, chain, rules)
  return async () => ({ what: droppedFramesLabel, count: await counters.remove() })
}

function isolationRules(cluster: ChaosCluster, hosts: readonly ChaosHost[]): string[] {
  const others = cluster.hosts.filter((host) => !hosts.includes(host))
  return [...dropRulesBetween(macs(hosts), macs(others))]
}

function* dropRulesBetween(some: readonly string[], others: readonly string[]): Generator<string> {
  const set = (each: readonly string[]) => `{ ${each.join(', ')} }`
  yield `ether saddr ${set(some)} ether daddr ${set(others)} counter drop`
  yield `ether saddr ${set(others)} ether daddr ${set(some)} counter drop`
}

const macs = (hosts: readonly ChaosHost[]): readonly string[] => hosts.map(({ mac }) => mac)

/** Returns the switch's end of the host's link. */
async function switchPortOf(cluster: ChaosCluster, host: ChaosHost): Promise<string> {
  const [link] = JSON.parse(await host.ip('-j link show dev eth0')) as { link_index: number }[]
  const shown = await ip(`-n ${cluster.daemonNamespace} -j link show type veth`)
  const ports = JSON.parse(shown) as { ifindex: number; ifname: string }[]
  return ports.find(({ ifindex }) => ifindex === link?.link_index)?.ifname ?? ''
}

/** Changes a host's address, and points its default route at the first address of the new /24. */
async function replaceAddress(
  host: ChaosHost,
  { from, to }: Record<'from' | 'to', string>,
): Promise<void> {
  await host.ip(`address del ${from}/24 dev eth0`)
  await host.ip(`address add ${to}/24 dev eth0`)
  await host.ip(`route replace default via ${to.replace(/\d+$/, '1')}`)
}
