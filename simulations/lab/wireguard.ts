/** Creates WireGuard devices on lab hosts, with wireguard-go as the fallback if the kernel has no WireGuard. */

import { mkdir } from 'node:fs/promises'
import type { AgentHost } from './agent-host.ts'
import { runInNamespace } from './iproute.ts'

type Host = Pick<AgentHost, 'namespace' | 'directory'>

/**
 * Returns a command prefix, for use after `ip netns exec`, that gives the host its own /run/wireguard. Otherwise all
 * hosts would share one wireguard-go socket.
 */
export const wireguardBindMountCommand = ({ directory }: Host): string[] => [
  ...['sh', '-c', 'mkdir -p /run/wireguard && mount --bind "$0" /run/wireguard && exec "$@"'],
  directory,
]

/** Runs `wg` on the host. `words` holds the arguments, separated by spaces. */
export const wg = async (host: Host, words: string): Promise<string> =>
  (
    await runInNamespace(
      host.namespace,
      ...wireguardBindMountCommand(host),
      'wg',
      ...words.split(' '),
    )
  ).trim()

/** Creates a WireGuard device independently of any agent, so that it outlives even the agent's container. */
export async function addWireguardDevice(host: Host, name: string): Promise<void> {
  await mkdir(host.directory, { recursive: true })
  // Start wireguard-go in its own session, as the agent does. The scheduler groups processes by session, so this
  // affects throughput.
  const script = 'ip link add "$0" type wireguard || setsid --wait wireguard-go "$0"'
  await runInNamespace(host.namespace, ...wireguardBindMountCommand(host), 'sh', '-c', script, name)
}
