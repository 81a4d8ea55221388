/**
 * Builds the nftables rules that let the agent send ARP and NDP packets without a raw socket.
 *
 * The agent asks the kernel to resolve a dummy address. A rule then replaces the dummy with the real address in the
 * outgoing request. Other rules collect the MAC addresses that answer. The host's neighbour entry for the real address
 * is never touched.
 *
 * On an interface without a link-local address, the kernel resolves an IPv6 address only for a waiting packet, whose
 * source it uses. There the agent sends a datagram, and a rule addresses the datagram to the dummy.
 */

import { type Address, address as addressOf } from '../../../../core/ip/address.ts'
import {
  isInterfaceNameUsableInRules,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
  nftKeywordByFamily,
} from '../../../../core/kernel/tables/table.ts'

export interface ProbedLanAddress {
  readonly address: Address
  /** This host's own address on that LAN. */
  readonly host: Address
  readonly ifindex: number
  readonly link: string
  /**
   * True if this host must not answer ARP or NDP requests for `address`, because it is not yet confirmed as the
   * address's owner.
   */
  readonly isMuted: boolean
}

export type NeighbourRole = 'claims' | 'callers'

/** How long the nftables sets remember a MAC address after its last packet. */
export const macAddressTtlMs = 10_000

export const nameOfMacAddressSet = (kind: NeighbourRole, { family, value }: Address): string =>
  `${kind}${family}_${value.toString(16)}`

/**
 * Returns a dummy address to use for sending an ARP or NDP request without a raw socket. The kernel tries to resolve
 * the dummy, and a firewall rule swaps in the real address.
 *
 * The dummy comes from an unused range. For IPv6, it has the same multicast group and checksum as the real address,
 * because the rule cannot update those.
 */
export function placeholderAddressForProbe(
  { family, value }: Address,
  purpose: 'probe' | 'announce',
): Address {
  const mark = purpose === 'probe' ? 0n : 127n
  if (family === 4) return addressOf(4, (mark << 24n) | (value & 0xff_ffffn))
  const draft = (0x100n << 112n) | (mark << 48n) | (value & 0xffff_ffffn)
  const checksumAdjustment = ((value % 0xffffn) - (draft % 0xffffn) + 0xffffn) % 0xffffn
  return addressOf(6, draft | (checksumAdjustment << 32n))
}

/**
 * Returns the destination of the datagram that makes the kernel resolve `placeholder`. It is a multicast address,
 * because every interface has a route for those, and none has a route to the placeholder.
 */
export const triggerAddressFor = (placeholder: Address): Address =>
  addressOf(6, (0xff02n << 112n) | BigInt.asUintN(112, placeholder.value))

export function buildRulesToProbeLanAddresses(all: readonly ProbedLanAddress[]): NftTableContents {
  const ipv4Addresses = all.filter(({ address }) => address.family === 4)
  const ipv6Addresses = all.filter(({ address }) => address.family === 6)
  const clientTrackingRules = all.map((each) => {
    const to = `${nftKeywordByFamily[each.address.family]} daddr ${each.address.text}`
    return `${to} ${matchInterface('iif', each)} meta pkttype host ct state new ${recordMacStatement('callers', each)}`
  })
  return {
    sets: [...macAddressSets('claims', ipv6Addresses), ...macAddressSets('callers', all)],
    chains: [
      ...chain('prerouting', clientTrackingRules),
      ...chain('input', ipv6Addresses.flatMap(ndpInput)),
      ...chain('output', ipv6Addresses.flatMap(ndpOutput)),
    ],
    frames: {
      sets: [
        ...macAddressSets('claims', ipv4Addresses),
        ...macAddressSets('callers', ipv4Addresses),
      ],
      chains: [
        ...chain('input', ipv4Addresses.flatMap(arpInput)),
        ...chain('output', ipv4Addresses.flatMap(arpOutput)),
      ],
    },
    marker: /update @callers/,
  }
}

function arpInput(probed: ProbedLanAddress): string[] {
  const { address, isMuted } = probed
  const request = `arp daddr ip ${address.text} arp operation request`
  return [
    `${matchInterface('iif', probed)} arp saddr ip ${address.text} ${recordMacStatement('claims', probed, 'arp saddr ether')}`,
    `${matchInterface('iif', probed)} ${request} arp saddr ip != ${address.text} ${recordMacStatement('callers', probed, 'arp saddr ether')}`,
    // While this host is not confirmed as the address's owner (`isMuted`), drop ARP requests for the address. The rule
    // covers every interface, because Linux would also answer on a second interface in the same LAN.
    ...(isMuted ? [`${request} drop`] : []),
  ]
}

/**
 * Returns the nftables rules that turn the kernel's ARP requests into ARP probes and announcements.
 *
 * A probe's sender address is the host's own address, rather than the usual 0.0.0.0. If two hosts probed from 0.0.0.0
 * at the same time, both would see a conflict (RFC 5227).
 */
function arpOutput(probed: ProbedLanAddress): string[] {
  const { address, host } = probed
  const rewrite = (use: 'probe' | 'announce', sender: Address) =>
    `${matchInterface('oif', probed)} arp daddr ip ${placeholderAddressForProbe(address, use).text} arp saddr ip set ${sender.text} arp daddr ip set ${address.text}`
  return [rewrite('probe', host), rewrite('announce', address)]
}

/** The nftables expression for the target address of a neighbour solicitation or advertisement. */
const ndpTargetExpr = '@th,64,128'
const hexOf = ({ value }: Address): string => `0x${value.toString(16).padStart(32, '0')}`

function ndpInput(probed: ProbedLanAddress): string[] {
  const matchNdp = (type: string) =>
    `icmpv6 type nd-neighbor-${type} ${matchInterface('iif', probed)} ${ndpTargetExpr} ${hexOf(probed.address)}`
  return [
    `${matchNdp('advert')} ${recordMacStatement('claims', probed)}`,
    `${matchNdp('solicit')} ${recordMacStatement('callers', probed)}`,
    ...(probed.isMuted ? [`${matchNdp('solicit')} drop`] : []),
  ]
}

function ndpOutput(probed: ProbedLanAddress): string[] {
  const { address } = probed
  const rewrite = (use: 'probe' | 'announce') =>
    `icmpv6 type nd-neighbor-solicit ${matchInterface('oif', probed)} ${ndpTargetExpr} ${hexOf(placeholderAddressForProbe(address, use))} ${ndpTargetExpr} set ${hexOf(address)}`
  // To announce the address, rewrite the outgoing neighbour solicitation into an advertisement with the Override flag.
  // The value `ddff` in the reserved bits compensates for the changed fields, so that the ICMPv6 checksum stays valid.
  const advertise = '@th,0,8 set 0x88 @th,32,32 set 0x2000ddff @th,192,8 set 0x02'
  const triggers = (['probe', 'announce'] as const).map((use) => {
    const placeholder = placeholderAddressForProbe(address, use)
    return `ip6 daddr ${triggerAddressFor(placeholder).text} meta l4proto udp ip6 daddr set ${placeholder.text}`
  })
  return [
    ...triggers,
    rewrite('probe'),
    `${rewrite('announce')} ${advertise} ip6 daddr set ff02::1`,
  ]
}

/**
 * Matches the interface by name if possible, and otherwise by index. The name is safer, because a saved ruleset that
 * uses an index fails to load until the interface exists.
 */
const matchInterface = (side: 'iif' | 'oif', { link, ifindex }: ProbedLanAddress): string =>
  isInterfaceNameUsableInRules(link) ? `${side}name "${link}"` : `${side} ${ifindex}`

const recordMacStatement = (
  kind: NeighbourRole,
  { address }: ProbedLanAddress,
  mac = 'ether saddr',
): string => `update @${nameOfMacAddressSet(kind, address)} { ${mac} }`

const macAddressSets = (
  kind: NeighbourRole,
  all: readonly ProbedLanAddress[],
): NftTableObjects['sets'] =>
  all.map(({ address }) => ({
    name: nameOfMacAddressSet(kind, address),
    type: `type ether_addr; size 1024; flags dynamic, timeout; timeout ${macAddressTtlMs / 1_000}s`,
    elements: [],
  }))

/**
 * These priorities make all three chains run before NAT and the host's firewall. The output chain rewrites packets, so
 * it must also run before conntrack.
 */
const priorities = { prerouting: -190, input: -310, output: -310 }

const chain = (hook: keyof typeof priorities, rules: readonly string[]): NftTableChain[] =>
  rules.length > 0
    ? [{ name: hook, base: `type filter hook ${hook} priority ${priorities[hook]}`, rules }]
    : []
