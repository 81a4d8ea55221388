/** Predicts what the agent's own firewall tables do with a packet. */

import { type Address, includesAddress } from '../../ip/address.ts'
import { containsAddress, type Prefix } from '../../ip/prefix.ts'
import type { DesiredKillSwitchState } from '../../kernel/tables/kill-switch.ts'
import type { LastWrittenNftTables } from '../../kernel/tables/tables.ts'
import type { RouteLookup } from './lookup.ts'
import { makeTraceStep, type TraceStep } from './trace-step.ts'

export interface NftTraceContext extends LastWrittenNftTables {
  /**
   * True if the packet is a reply. Replies skip the SNAT rules, which apply only to the first packet of a connection.
   */
  readonly isReply: boolean
  /** True if the packet goes from a local container to an address outside the cluster. */
  readonly leavesCluster: boolean
}

interface RoutedPacket {
  readonly from: Address
  readonly to: Address
  readonly back: RouteLookup
  readonly ahead: RouteLookup
}

/**
 * Checks whether a packet from another host would pass the tunnel's guard: the firewall rules that restrict which
 * source addresses each host may use.
 */
export function tracePacketThroughTunnelGuard(
  { from, back }: RoutedPacket,
  { guard }: NftTraceContext,
): TraceStep[] {
  if (back.type !== 'tunnel' || !back.nextHop) return []
  if (!guard)
    return [makeTraceStep('guard', 'unknown', "the agent has not written the tunnel's guard")]
  const sender = back.nextHop.text
  const own = guard.senders.filter(({ address }) => address.text === sender)
  const packets = `packets of ${from.text} from ${sender}`
  return [
    own.some(({ prefix }) => containsAddress(prefix, from))
      ? makeTraceStep('guard', 'ok', `the tunnel's guard admits ${packets}`)
      : makeTraceStep(
          'guard',
          'wrong',
          `the tunnel's guard drops ${packets}`,
          'starling status there shows why its rules are out of date',
        ),
  ]
}

/** Evaluates the NAT and plaintext-blocking rules for a packet that leaves this host. */
export function traceOutboundNat(packet: RoutedPacket, tables: NftTraceContext): TraceStep[] {
  const { from, to, ahead } = packet
  const { guard, killSwitch, masquerade, isReply, leavesCluster } = tables
  if (ahead.type === 'tunnel') return traceTunnelEntry(packet, tables)
  if (killSwitch && ahead.type !== 'own' && isDroppedByKillSwitch(packet, killSwitch)) {
    return [
      makeTraceStep(
        'guard',
        'wrong',
        `the kill switch drops it, because it would leave ${ahead.interface} in plaintext`,
        `if no node should have ${to.text}, give its network a route of its own`,
      ),
    ]
  }
  if (isReply || ahead.type === 'own') return []
  const masqueraded = (why: string) => [
    makeTraceStep('nat', 'ok', `it leaves ${ahead.interface} with this host's address: ${why}`),
  ]
  if (
    [guard, killSwitch].some(
      (table) =>
        table && anyPrefixContains(table.sources, from) && includesAddress(table.hosts, to),
    )
  ) {
    return masqueraded(`${to.text} is a host behind the tunnel`)
  }
  if (
    masquerade &&
    anyPrefixContains(masquerade.sources, from) &&
    !anyPrefixContains(masquerade.inside, to)
  ) {
    return masqueraded('--masquerade is set')
  }
  if (masquerade || !leavesCluster) return []
  return [
    makeTraceStep(
      'nat',
      'unknown',
      `${to.text} is outside the cluster, and may have no route back to ${from.text}`,
      'start the agent there with --masquerade, unless that network routes the pool or another rule masquerades',
    ),
  ]
}

function isDroppedByKillSwitch(
  { from, to }: RoutedPacket,
  { covered, spared, sources, pools, aliens, hosts }: DesiredKillSwitchState,
): boolean {
  if (anyPrefixContains(covered, to)) return !anyPrefixContains(spared, to)
  return (
    anyPrefixContains(sources, from) &&
    anyPrefixContains(pools, to) &&
    !anyPrefixContains(aliens, to) &&
    !includesAddress(hosts, to)
  )
}

function traceTunnelEntry(
  { from, ahead }: RoutedPacket,
  { isReply, ...tables }: NftTraceContext,
): TraceStep[] {
  // Pick the firewall table that protects this route's tunnel: `guard` for VXLAN, `killSwitch` for WireGuard. Only
  // VXLAN routes have a next hop.
  const guard = ahead.nextHop ? tables.guard : tables.killSwitch
  if (!guard || anyPrefixContains(guard.inside, from)) return []
  const gateway = guard.gateways.find(({ family }) => family === from.family)
  if (gateway && !isReply) {
    return [
      makeTraceStep(
        'nat',
        'ok',
        `it enters the tunnel with the gateway ${gateway.text} as its source`,
      ),
    ]
  }
  return [
    makeTraceStep(
      'guard',
      'wrong',
      `the guard at the tunnel's far end drops it: ${from.text} is in no prefix of this node`,
      `use an address of this host's subnet, such as its gateway, in place of ${from.text}`,
    ),
  ]
}

const anyPrefixContains = (prefixes: readonly Prefix[], address: Address): boolean =>
  prefixes.some((prefix) => containsAddress(prefix, address))
