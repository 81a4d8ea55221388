/** Releases the addresses that Docker failed to release because the agent or the host was down. */

import type { Lease } from '../../core/addresses/lease.ts'
import { includesAddress } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import { type DockerClient, ignoreNotFound } from './docker-client.ts'
import type { UnresponsiveAddressFinder } from './driver.ts'

export interface StaleLeaseDeps {
  readonly engine: Pick<DockerClient, 'networks' | 'attachedContainers'>
  readonly agentControl: AgentControl
  readonly findUnresponsive: UnresponsiveAddressFinder
  readonly signal: AbortSignal
}

/**
 * Releases the leases of containers that no longer exist. Docker does not list a container that is still starting, so
 * absence from one listing proves nothing. This function lists the containers, probes the unlisted addresses, and
 * lists again. It releases a lease only if all three steps find nothing.
 */
export async function releaseStaleLeases(deps: StaleLeaseDeps): Promise<void> {
  const { engine, agentControl, findUnresponsive, signal } = deps
  const { ipam } = agentControl.view()
  // Skip leases without a MAC address, which are `--aux-address` reservations.
  const all = ipam.leases().filter(({ attachment, mac }) => attachment.door === 'docker' && mac)
  const unlisted = await findUnlistedLeases(all, engine)
  if (unlisted.length === 0) return
  const unanswered = await findUnresponsive(
    unlisted.map(({ address, subnet }) => ({ address, from: gatewayOf(subnet) })),
  )
  if (signal.aborted) return
  const stale = unlisted.filter(({ address }) => includesAddress(unanswered, address))
  const releases = (await findUnlistedLeases(stale, engine)).flatMap((lease) => {
    const { attachment, address } = lease
    return ipam.at(address) === lease
      ? agentControl.command({ type: 'release', attachment, address })
      : []
  })
  await Promise.all(releases)
}

async function findUnlistedLeases(
  leases: readonly Lease[],
  engine: StaleLeaseDeps['engine'],
): Promise<readonly Lease[]> {
  if (leases.length === 0) return []
  const subnets = new Set(leases.map(({ subnet }) => subnet.text))
  const listed = new Set<string>()
  for (const network of await engine.networks()) {
    if (!network.subnets.some((subnet) => subnets.has(subnet))) continue
    for (const { addresses } of (await ignoreNotFound(engine.attachedContainers(network.name))) ??
      [])
      for (const address of addresses) listed.add(address)
  }
  return leases.filter(({ address }) => !listed.has(address.text))
}
