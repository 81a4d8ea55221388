/**
 * Builds a lab topology that models the internet: servers with public addresses, and private LANs ("sites") behind NAT
 * routers.
 */

import type { LabHost } from '../../simulations/lab/host.ts'
import { addNamespace, ip } from '../../simulations/lab/iproute.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { runShellCommand } from './lab.ts'

export async function addPublicHost(lab: Lab, number: number): Promise<LabHost> {
  const host = await lab.addHost()
  await connectToInternet(lab, host.namespace, host.port, number)
  return host
}

export async function addNatSite(
  lab: Lab,
  number: number,
  hostCount: number,
  lan = '192.168.1',
): Promise<LabHost[]> {
  const router = { namespace: `${lab.name}-router${number}` }
  await addNamespace(router.namespace)
  await ip(
    `-n ${lab.name}-switch link add wan${number} type veth peer name eth0 netns ${router.namespace}`,
  )
  await connectToInternet(lab, router.namespace, `wan${number}`, number)
  await runShellCommand(
    router,
    `set -e; ip link add lan up type bridge; ip addr add ${lan}.1/24 dev lan; sysctl -qw net.ipv4.ip_forward=1
    iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE --random-fully; iptables -A INPUT -i eth0 -j DROP`,
  )
  const hosts: LabHost[] = []
  for (let last = 10; last < 10 + hostCount; last += 1) {
    const host = await lab.addHost()
    await ip(`-n ${host.switch} link set ${host.port} netns ${router.namespace}`)
    await runShellCommand(router, `ip link set ${host.port} master lan up`)
    await runShellCommand(
      host,
      `set -e; ip -4 addr flush eth0; ip addr add ${lan}.${last}/24 dev eth0; ip route add default via ${lan}.1`,
    )
    hosts.push(host)
  }
  return hosts
}

/**
 * Connects a namespace to the lab's switch, which acts as the internet. Network N is 198.18.N.0/24, and the namespace
 * gets .2.
 */
async function connectToInternet(
  lab: Lab,
  namespace: string,
  port: string,
  number: number,
): Promise<void> {
  await runShellCommand(
    { namespace: `${lab.name}-switch` },
    `set -e; ip link set ${port} nomaster up; ip addr add 198.18.${number}.1/24 dev ${port}; sysctl -qw net.ipv4.ip_forward=1`,
  )
  await runShellCommand(
    { namespace },
    `set -e; ip -4 addr flush eth0; ip link set eth0 up; ip addr add 198.18.${number}.2/24 dev eth0; ip route add default via 198.18.${number}.1`,
  )
}
