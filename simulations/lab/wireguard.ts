/** Makes WireGuard devices on hosts of the lab, by wireguard-go if the kernel cannot. */

import { mkdir } from 'node:fs/promises'
import type { AgentHost } from './agent-host.ts'
import { runIn } from './iproute.ts'

type Host = Pick<AgentHost, 'namespace' | 'directory'>

/** Goes between `ip netns exec` and a command. Without it, all hosts would share the socket of one wireguard-go. */
export const withOwnSockets = ({ directory }: Host): string[] => [
  ...['sh', '-c', 'mkdir -p /run/wireguard && mount --bind "$0" /run/wireguard && exec "$@"'],
  directory,
]

/** Runs `wg` on the host. The words are separated by blanks. */
export const wg = async (host: Host, words: string): Promise<string> =>
  (await runIn(host.namespace, ...withOwnSockets(host), 'wg', ...words.split(' '))).trim()

/** The device belongs to no agent, so it outlives even an agent's container. */
export async function addWireguardDevice(host: Host, name: string): Promise<void> {
  await mkdir(host.directory, { recursive: true })
  // The scheduler groups processes by session, and an agent gives wireguard-go its own. That changes its speed.
  const script = 'ip link add "$0" type wireguard || setsid --wait wireguard-go "$0"'
  await runIn(host.namespace, ...withOwnSockets(host), 'sh', '-c', script, name)
}
