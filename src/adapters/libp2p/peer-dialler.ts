/** Dials the peers that the core wants to be connected to, using only the permitted addresses from their records. */

import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../core/records/record.ts'
import type { DesiredPeerConnection } from '../../core/vocabulary/effect.ts'
import type { DialAllowlist } from './dial-allowlist.ts'
import type { DiallerFactoryDeps } from './dialler-factories.ts'
import type { RedialScheduler } from './redial-scheduler.ts'
import { tcpMultiaddr } from './seed-resolver.ts'

/**
 * Maintains connections to the peers that the agent asks for. Keeps one redial task for each peer that this node must
 * dial.
 */
export function createPeerDialler(
  deps: DiallerFactoryDeps & { readonly self: NodeId; readonly redial: RedialScheduler },
) {
  const { self, redial, links, dialler, networks, deliver } = deps
  let tasks = new Map<NodeId, string>()
  let forbidden: string | undefined
  const reportForbidden = (address: string | undefined): void => {
    if (address === forbidden) return
    const report = (subject: string, active: boolean) => {
      const reason = 'it is outside the networks that this agent may dial'
      const report = { code: 'dial-forbidden', subject, reason, active } as const
      deliver({ type: 'problem-reported', report })
    }
    if (forbidden !== undefined) report(forbidden, false)
    if (address !== undefined) report(address, true)
    forbidden = address
  }
  return (peers: readonly DesiredPeerConnection[]): void => {
    const outside = peers.find(
      ({ id, addresses }) =>
        addresses.length > 0 &&
        !links.has(id) &&
        dialableAddresses(addresses, networks, id).length === 0,
    )
    // If peers cannot be dialled because they are outside the allowed networks, report only the first such address.
    // Thousands of node records may name the same host, and one report per record would cause a flood.
    reportForbidden(outside?.addresses[0])
    const before = tasks
    tasks = new Map()
    for (const { id, addresses, mustDial } of peers) {
      // Of any two nodes, only the one with the lower id dials, so that they do not open two connections. `mustDial`
      // overrides this rule.
      if (id <= self && !mustDial) continue
      const text = addresses.join(' ')
      tasks.set(id, text)
      if (before.get(id) === text) continue
      const attempt = async () => {
        if (links.has(id)) return true
        const targets = dialableAddresses(addresses, networks, id)
        return targets.length === 0 || (await dialler.dial(targets)).type !== 'failed'
      }
      redial.add({ key: id, repeatAfterMs: Number.POSITIVE_INFINITY, attempt })
    }
    for (const id of before.keys()) if (!tasks.has(id)) redial.remove(id)
  }
}

/**
 * Returns the addresses that may be dialled: plain TCP addresses in permitted networks. The addresses come from other
 * nodes, which must not be able to make this node look up DNS names or use other transports.
 */
export function dialableAddresses(
  addresses: readonly string[],
  networks: DialAllowlist,
  id?: NodeId,
): Multiaddr[] {
  return addresses.flatMap((text) => {
    try {
      const [network, transport, ...rest] = multiaddr(text).getComponents()
      const plain = network?.name === 'ip4' || network?.name === 'ip6'
      if (!plain || !network.value || transport?.name !== 'tcp' || rest.length > 0) return []
      if (!networks.allows(network.value)) return []
      return [tcpMultiaddr(network.value, Number(transport.value), id)]
    } catch {
      // Skip a malformed address. The text comes from another node, and the multiaddr parser throws if it is invalid.
      return []
    }
  })
}
