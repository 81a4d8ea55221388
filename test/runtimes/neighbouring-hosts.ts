/** Adds machines on both sides of a test host, to check which traffic the host forwards between them. */

import type { LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { runShellCommand, until } from '../e2e/lab.ts'

/**
 * The addresses of a test machine on the host's second interface. Only the `plant` address is in a network that the
 * host announces to the cluster.
 */
export const addressesBehindHost = {
  office: '192.168.7.9',
  office6: 'fd00:7::9',
  plant: '192.168.8.9',
} as const
export const networkBehindHost = '192.168.8.0/24'

/**
 * Adds two machines that use the host as their router: `neighbour` on the host's LAN, and `office` on its second
 * interface.
 */
export async function addNeighbouringHosts(
  lab: Lab,
  host: LabHost,
): Promise<Record<'neighbour' | 'office', LabHost>> {
  const neighbour = await lab.addHost()
  const office = await lab.addHost()
  await runShellCommand(
    host,
    `set -e; ip link add eth1 up type veth peer name eth1 netns ${office.namespace}
    ip address add 192.168.7.1/24 dev eth1; ip address add 192.168.8.1/24 dev eth1
    ip address add fd00:7::1/64 dev eth1 nodad; ip address add fd00:1::1/64 dev eth0 nodad`,
  )
  await runShellCommand(
    office,
    `set -e; ip link delete eth0; ip link set eth1 up
    ip address add ${addressesBehindHost.office}/24 dev eth1; ip address add ${addressesBehindHost.plant}/24 dev eth1
    ip address add ${addressesBehindHost.office6}/64 dev eth1 nodad
    ip route add default via 192.168.8.1; ip route add default via fd00:7::1`,
  )
  await runShellCommand(
    neighbour,
    `set -e; ip address add fd00:1::9/64 dev eth0 nodad
    sysctl -qw net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0
    ip route add default via ${host.address}; ip route add default via fd00:1::1`,
  )
  // Otherwise a host would also seem closed if these machines were not connected.
  for (const address of [neighbour.address, 'fd00:1::9', ...Object.values(addressesBehindHost)])
    await until(`the host reaches ${address}`, () => canPingAddress(host, address))
  return { neighbour, office }
}

export const canPingAddress = (
  from: Pick<LabHost, 'namespace'>,
  address: string,
): Promise<boolean> =>
  runShellCommand(from, `busybox ping -c 1 -W 1 ${address}`).then(
    () => true,
    () => false,
  )

/** Returns the names of the targets that answer. */
export async function reachableTargets(
  from: Pick<LabHost, 'namespace'>,
  targets: Readonly<Record<string, string>>,
): Promise<string[]> {
  const answers = await Promise.all(
    Object.values(targets).map((address) => canPingAddress(from, address)),
  )
  return Object.keys(targets).filter((_, index) => answers[index])
}
