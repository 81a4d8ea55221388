/** Predicts what the agent's forward table does with a packet that no NAT rule has changed. */

import type { Address } from '../../ip/address.ts'
import { containsAddress, type Prefix } from '../../ip/prefix.ts'
import type { ForwardTableState } from '../../kernel/tables/forward.ts'
import { isStarlingBridgeName } from '../../text/device-names.ts'
import type { FirewallVerdict, Packet } from './lookup.ts'

/** Returns the packet's mark, or the verdict if the table drops it. Covers packets from and to this host's networks. */
export function classifyForwardedPacket(
  { from, to, iif, oif, isReply }: Packet,
  state: ForwardTableState | undefined,
): Packet['mark'] | FirewallVerdict {
  if (!state) return undefined
  const { bridge, subnets, cluster, announced, allowFrom, docker, runtimeBridges } = state
  const isIn = (address: Address, ...lists: (readonly Prefix[])[]) =>
    lists.some((list) => list.some((each) => containsAddress(each, address)))
  const isContainer = (address: Address, link: string) =>
    (bridge === '' || link === bridge) && (isStarlingBridgeName(bridge) || isIn(address, subnets))
  const isInbound = isContainer(to, oif)
  const isOutbound = isContainer(from, iif)
  if (isInbound && isOutbound) return 'early'
  if (!isInbound && !isOutbound) {
    const isAnnounced = (a: Address, b: Address) => isIn(a, announced) && isIn(b, cluster)
    return isAnnounced(from, to) || isAnnounced(to, from) ? 'late' : undefined
  }
  const [peer, link] = isInbound ? [from, iif] : [to, oif]
  if (docker && runtimeBridges.includes(link) && !docker.otherLinks.includes(link))
    return dropped(
      `${link} is another network of Docker`,
      "attach that container to starling's network",
    )
  if (isIn(peer, cluster) || (isInbound && isReply)) return 'early'
  if (isIn(peer, announced, allowFrom ?? []) && (isInbound || isReply)) return 'early'
  return isOutbound ? undefined : refusalOfStranger({ from, iif }, state)
}

function refusalOfStranger(
  { from, iif }: Pick<Packet, 'from' | 'iif'>,
  { allowFrom, firewalld }: ForwardTableState,
): FirewallVerdict | undefined {
  const fix = 'add its prefix to the setting allowFrom: docs/guides/outside-access.md'
  if (allowFrom) return dropped(`${from.text} is not in allowFrom`, fix)
  if (!firewalld?.admitsAnybody) return undefined
  const isAdmitted = [...firewalld.admitted, ...firewalld.leftToIptables].some(
    (each) => (each.link ?? iif) === iif && containsAddress(each.from, from),
  )
  return isAdmitted ? undefined : dropped(`no zone of firewalld admits ${from.text}`, fix)
}

const dropped = (by: string, fix: string): FirewallVerdict => ({ verdict: 'drop', by, fix })
