/**
 * Traces test packets between containers through the simulated hosts' kernels. This works even while a host's agent is
 * stopped.
 */

import type { Address } from '../../src/core/ip/address.ts'
import { address } from '../../src/core/ip/address.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import { containsAddress, overlaps } from '../../src/core/ip/prefix.ts'
import type { FakeKernel } from './kernel.ts'
import type { Violation } from './observed.ts'
import { linkMtu, pathMtu } from './underlay.ts'
import { type FakeWireguard, wireguardDeviceName } from './wireguard.ts'

/** A container that sends and receives test traffic. `name` and `subnet` are those of its host. */
export interface TrafficEndpoint extends PacketEndpoint {
  readonly name: string
  readonly subnet: Prefix
}

/**
 * Checks that the containers on `host` can exchange packets with the containers on `others`, and with addresses
 * outside the cluster.
 */
export function checkContainerConnectivity(
  host: TrafficEndpoint,
  others: Iterable<TrafficEndpoint>,
): Violation[] {
  const { kernel, subnet } = host
  const { masquerade, opening } = kernel.firewall
  const isUnreachable = (other: TrafficEndpoint) =>
    other !== host && !canExchangePackets(host, other)
  return [
    !kernel.hasAddress(gatewayOf(subnet)) && 'its containers have no gateway',
    !(kernel.isForwarding && opening) && 'it does not forward',
    !masquerade?.sources.some(({ text }) => text === subnet.text) && 'it does not masquerade',
    ...[...others].filter(isUnreachable).map(({ name }) => `no packets pass to or from ${name}`),
  ].flatMap((message) => (message ? { checker: 'traffic', host: host.name, message } : []))
}

/** Checks that a host which requires encryption never sends container packets to a known subnet in plaintext. */
export function checkNoPlaintext(
  { name, kernel }: Pick<TrafficEndpoint, 'name' | 'kernel'>,
  { known, own }: Record<'known' | 'own', readonly Prefix[]>,
): Violation[] {
  if (kernel.linkIndex('starling0') === undefined) return []
  const leaks = (subnet: Prefix) => {
    const to = address(subnet.family, subnet.last - 1n)
    // If no simulated route matches, assume a default route through a gateway.
    const type = kernel.routeTo(to)?.type ?? 'via'
    const { pools = [], aliens = [] } = kernel.firewall.killSwitch ?? {}
    const [isInPool, isAlien] = [pools, aliens].map((all) =>
      all.some((prefix) => containsAddress(prefix, to)),
    )
    return (
      (type === 'via' || type === 'tunnel') &&
      !isCoveredByKillSwitch(kernel, to) &&
      (!isInPool || isAlien)
    )
  }
  // True if the firewall would forward decrypted packets to `subnet`. With `encrypt=required`, it forwards them only
  // to the host's own prefixes.
  const isForwarded = (subnet: Prefix) => {
    const { pools = [], own: listed = [] } = kernel.firewall.killSwitch ?? {}
    return pools.length === 0 || listed.some((prefix) => overlaps(prefix, subnet))
  }
  // Detects a plaintext leak for one of the host's own subnets: the host would decrypt incoming packets, and then
  // route them out to a gateway instead of delivering them to its containers.
  const leaksAfterDecryption = (subnet: Prefix) =>
    isForwarded(subnet) &&
    kernel.hasAddress(gatewayOf(subnet)) &&
    kernel.routeTo(address(subnet.family, subnet.last - 1n))?.type === 'via' &&
    kernel.linkIndex(wireguardDeviceName) !== undefined &&
    !kernel.firewall.killSwitch?.deliveries.some(({ prefix }) => prefix.text === subnet.text)
  return [...known.filter(leaks), ...own.filter(leaksAfterDecryption)].map(({ text }) => ({
    checker: 'no-plaintext',
    host: name,
    message: `packets to ${text} leak`,
  }))
}

const isCoveredByKillSwitch = ({ firewall }: FakeKernel, other: Address): boolean =>
  firewall.killSwitch?.covered.some((prefix) => containsAddress(prefix, other)) === true

interface PacketEndpoint {
  readonly wireguard?: FakeWireguard
  readonly kernel: FakeKernel
  readonly address: Address
}

export const canExchangePackets = (a: PacketEndpoint, b: PacketEndpoint): boolean =>
  canDeliverPacket(a, b) && canDeliverPacket(b, a)

/** True if a packet reaches the other host and is accepted there. `size` defaults to the route's MTU. */
export function canDeliverPacket(from: PacketEndpoint, to: PacketEndpoint, size?: number): boolean {
  const target = from.kernel.routeTo(to.address)
  if (target?.type === 'encrypted')
    return from.wireguard?.routePacket({ from: from.address, to: to.address }, 'look') === to.kernel
  if (
    isCoveredByKillSwitch(from.kernel, to.address) ||
    isCoveredByKillSwitch(to.kernel, from.address)
  )
    return false
  if (target?.type !== 'via' && target?.type !== 'tunnel') return false
  const here = from.kernel.conditions
  const there = to.kernel.conditions
  // Cap the packet's size at the route's MTU, because the kernel would fragment a larger packet.
  const routeMtu = target.mtu ?? (target.type === 'via' ? linkMtu : 1_450)
  if (Math.min(size ?? routeMtu, routeMtu) > pathMtu(target, [here, there])) return false
  if (target.type === 'via') return to.kernel.hasAddress(target.nextHop) && !here.dropsPoolSources
  if (!to.kernel.hasAddress(target.far) || (there.blocksIpv4 && target.far.family === 4))
    return false
  if (to.kernel.linkIndex('starling-x') === undefined) return false
  const { senders = [] } = to.kernel.firewall.guard ?? {}
  return senders.some(
    (one) => one.address.text === target.near.text && containsAddress(one.prefix, from.address),
  )
}
