/** Gives network namespaces what a packet meets on a real host with Docker, without running Docker. */

import { addNamespace, runInNamespace } from '../simulations/lab/iproute.ts'
import type { Endpoint } from './packets.ts'

export const families = [4, 6] as const
export type Family = (typeof families)[number]

export type ByFamily<T> = Readonly<Record<Family, T>>

/** One container, under its address of each family. */
export type DualStackContainer = ByFamily<Endpoint>

export interface ContainerPlan {
  readonly namespace: string
  /** The namespace of the bridge. */
  readonly outside: string
  readonly bridge: string
  /** With the lengths of their prefixes. */
  readonly addresses: ByFamily<string>
  /** Further words for `ip link set`. */
  readonly linkOptions?: string
}

/** The name of a container's port on its bridge. */
export const containerPort = 'veth0'

/** The networks of a host that has joined a Swarm and run `starling up`. */
const bridges = ['docker_gwbridge', 'starling0', 'docker0']

const forEachBridge = (rules: (bridge: string) => string): string => bridges.map(rules).join('\n')

/** Follows what `iptables-save` prints on the hosts of the benchmark `swarm`. */
const hostRules = (masqueraded: string): string => `*filter
:INPUT ACCEPT
:FORWARD DROP
:OUTPUT ACCEPT
:DOCKER -
:DOCKER-ISOLATION-STAGE-1 -
:DOCKER-ISOLATION-STAGE-2 -
:DOCKER-USER -
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
${forEachBridge(
  (bridge) => `-A FORWARD -o ${bridge} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o ${bridge} -j DOCKER
-A FORWARD -i ${bridge} ! -o ${bridge} -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i ${bridge} ! -o ${bridge} -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-2 -o ${bridge} -j DROP`,
)}
-A DOCKER-USER -j RETURN
COMMIT
*nat
:DOCKER -
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s ${masqueraded} ! -o docker0 -j MASQUERADE
COMMIT`

/** These lead to Docker's resolver. They make the container's own namespace track its IPv4 connections. */
const containerRules = `*nat
-A OUTPUT -d 127.0.0.11 -p udp --dport 53 -j DNAT --to-destination 127.0.0.11:40053
-A POSTROUTING -s 127.0.0.11 -p udp --sport 40053 -j SNAT --to-source :53
COMMIT`

export const runScript = (namespace: string, script: string): Promise<string> =>
  runInNamespace(namespace, 'sh', '-ec', script)

/** Docker 20.10 writes no rules for IPv6 by default. Current versions do, so both families get them. */
export async function addDockerRules(namespace: string): Promise<void> {
  await runScript(
    namespace,
    `[ -d /proc/sys/net/bridge ] || modprobe br_netfilter
    echo '${hostRules('172.17.0.0/16')}' | iptables-restore
    echo '${hostRules('fd00:17::/64')}' | ip6tables-restore`,
  )
}

/** Counts the packets that have entered the host's `FORWARD` chain. */
export async function countForwarded(namespace: string, family: Family): Promise<number> {
  const program = family === 4 ? 'iptables-save' : 'ip6tables-save'
  const rules = await runInNamespace(namespace, program, '--counters', '--table', 'filter')
  const [, packets] = /^\[(\d+):\d+\] -A FORWARD -j DOCKER-USER$/m.exec(rules) ?? []
  if (packets === undefined) throw new Error(`${namespace} lacks Docker's rules:\n${rules}`)
  return Number(packets)
}

export async function addContainer(plan: ContainerPlan): Promise<DualStackContainer> {
  const { namespace, outside, bridge, addresses, linkOptions = '' } = plan
  await addNamespace(namespace)
  await runScript(
    namespace,
    `ip link add eth0 type veth peer name ${containerPort} netns ${outside}
    ip -n ${outside} link set ${containerPort} master ${bridge} up
    ip link set eth0 ${linkOptions} up
    ip address add ${addresses[4]} dev eth0
    ip address add ${addresses[6]} dev eth0 nodad`,
  )
  return finishContainer(namespace, addresses)
}

/** Gives a container that has its addresses the rules that Docker would. */
export async function finishContainer(
  namespace: string,
  addresses: ByFamily<string>,
): Promise<DualStackContainer> {
  await runScript(namespace, `echo '${containerRules}' | iptables-restore`)
  const endpoint = (family: Family): Endpoint => ({
    address: addresses[family].replace(/\/.*/, ''),
    namespaceFile: `/run/netns/${namespace}`,
  })
  return { 4: endpoint(4), 6: endpoint(6) }
}
