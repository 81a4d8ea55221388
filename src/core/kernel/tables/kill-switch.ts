/** The kill switch: an nftables table that drops the cluster's packets if they would leave or arrive in plaintext. */

import type { Prefix } from '../../ip/prefix.ts'
import { addressPrechecks } from './prechecks.ts'
import {
  buildNftPrefixSets,
  families,
  hostChains,
  type NftSetElements,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from './table.ts'
import { tunnelGuardTable } from './tunnel-guard.ts'
import { buildTunnelSnatChains, buildTunnelSnatSets, type TunnelSnatConfig } from './tunnel-snat.ts'

/**
 * The inputs of the kill switch: the firewall rules that block unencrypted traffic. These packets must use the
 * WireGuard device:
 * - packets from or to a prefix in `covered`;
 * - packets from a remote host in `hosts` to this host's containers.
 */
export interface DesiredKillSwitchState extends TunnelSnatConfig {
  readonly covered: readonly Prefix[]
  /**
   * This host's own networks, where they overlap the encrypted prefixes in `covered`. Traffic to these networks may
   * bypass WireGuard.
   */
  readonly spared: readonly Prefix[]
  /**
   * The address pools to which containers may never send plaintext. Covering whole pools also protects traffic to
   * nodes that this host has not heard of.
   */
  readonly pools: readonly Prefix[]
  /** The destinations of other programs' routes inside the container address pools. */
  readonly aliens: readonly Prefix[]
  /** This host's own prefixes. When encryption is required, decrypted packets must be addressed to one of them. */
  readonly own: readonly Prefix[]
  /** For each local prefix, the interfaces on which decrypted packets may leave. The bridge is not listed. */
  readonly deliveries: readonly { readonly prefix: Prefix; readonly links: readonly string[] }[]
  /** The UDP port whose WireGuard packets bypass connection tracking, or 0 to track all packets. */
  readonly untrackedPort: number
}

export const killSwitchTable: NftTableDefinition<DesiredKillSwitchState> = {
  name: 'killSwitch',
  suffix: '-encrypt',
  part: 'kill-switch',
  enforces: 'encrypt',
  carrier: tunnelGuardTable,
  contents: buildKillSwitchTable,
}

/** True if the table was written under `encrypt=required`. Only then does it cover the whole pools. */
export const requiresEncryption = (sets: NftSetElements | undefined): boolean =>
  families.some((v) => (sets?.get(`pools${v}`)?.size ?? 0) > 0)

function buildKillSwitchTable(killSwitch: DesiredKillSwitchState): NftTableContents {
  const { covered, spared, pools, aliens, own, deliveries, device, bridge, untrackedPort } =
    killSwitch
  // Bypass connection tracking only if both ends use `untrackedPort`. A different remote port suggests a peer behind
  // NAT, whose packets stay tracked.
  const untracked = (rule: string) =>
    untrackedPort ? [`th dport ${untrackedPort} udp sport ${untrackedPort} ${rule}`] : []
  const exemptInterfaces = ['lo', device, ...(bridge === '' ? [] : [bridge])]
    .map((link) => `"${link}"`)
    .join(', ')
  const dropRulesFor = (field: 'saddr' | 'daddr') =>
    families.map(
      (v) =>
        `${nftKeywordByFamily[v]} ${field} @covered${v} ${nftKeywordByFamily[v]} ${field} != @spared${v} counter drop`,
    )
  const ifNear = (field: 'saddr' | 'daddr', prefixes: readonly Prefix[], chain: string) =>
    addressPrechecks(field, prefixes).map((match) => `${match} goto ${chain}`)
  const delivered = deliveries.map(({ prefix }) => prefix)
  return {
    sets: [
      ...buildTunnelSnatSets(killSwitch),
      ...buildNftPrefixSets({ covered, spared, pools, aliens, own }),
    ],
    chains: [
      {
        name: 'check-arriving',
        rules: [
          `iifname { ${exemptInterfaces} } return`,
          ...dropRulesFor('saddr'),
          ...families.map(
            (v) =>
              `${nftKeywordByFamily[v]} saddr @hosts${v} ${nftKeywordByFamily[v]} daddr @sources${v} counter drop`,
          ),
        ],
      },
      {
        name: 'arriving',
        // Run before NAT, while replies to masqueraded connections and requests to published ports are still addressed
        // to the host. After NAT they are addressed to a container, and the rules could drop them.
        base: 'type filter hook prerouting priority -300',
        rules: [
          ...untracked('fib daddr type local notrack return'),
          ...ifNear('saddr', covered, 'check-arriving'),
          ...ifNear('daddr', killSwitch.sources, 'check-arriving'),
        ],
      },
      ...(untrackedPort ? [{ ...hostChains.output, rules: untracked('notrack') }] : []),
      {
        name: 'forwarded',
        // Filter in the forward hook, because in postrouting these rules would also match WireGuard's own encrypted
        // packets.
        base: 'type filter hook forward priority 0',
        rules:
          pools.length > 0
            ? [`oifname { ${exemptInterfaces} } return`, ...unownedPrefixDropRules(device)]
            : [],
      },
      {
        name: 'check-leaving',
        rules: [
          ...untracked('iif 0 return'),
          `oifname { ${exemptInterfaces} } return`,
          ...dropRulesFor('daddr'),
          ...deliveries.map(
            (delivery) => `iifname "${device}" ${wrongInterfaceDropRule(delivery)}`,
          ),
          ...(pools.length > 0 ? unclaimedAddressDropRules(bridge) : []),
        ],
      },
      {
        name: 'leaving',
        base: 'type filter hook postrouting priority 0',
        rules: ifNear('daddr', [...covered, ...delivered, ...pools], 'check-leaving'),
      },
      ...buildTunnelSnatChains(killSwitch),
    ],
    marker: /daddr @covered4 .* drop$/m,
    bridge,
  }
}

/**
 * Drops decrypted packets that would leave through the wrong interface. Another program's routing rule, such as a VPN
 * exit node's, may divert them.
 */
function wrongInterfaceDropRule({
  prefix,
  links,
}: DesiredKillSwitchState['deliveries'][number]): string {
  const others = links.map((link) => `oifname != "${link}" `).join('')
  return `${nftKeywordByFamily[prefix.family]} daddr ${prefix.text} ${others}counter drop`
}

/**
 * Returns rules that drop decrypted packets unless this host owns their destination. Otherwise the host would forward
 * them in plaintext, as can happen briefly while routes change. NATed connections are exempt.
 */
const unownedPrefixDropRules = (device: string): string[] => [
  'ct status snat,dnat return',
  ...families.map(
    (v) => `iifname "${device}" ${nftKeywordByFamily[v]} daddr != @own${v} counter drop`,
  ),
]

/**
 * Drops plaintext packets from containers to pool addresses that belong to no known node.
 *
 * The pool may overlap the operator's network, so a real machine may have such an address. The rules therefore let
 * through the host's own packets, and replies from published ports.
 */
const unclaimedAddressDropRules = (bridge: string): string[] => [
  'ct status dnat ct direction reply return',
  ...families.flatMap((v) => {
    const to = `${nftKeywordByFamily[v]} daddr @pools${v} ${nftKeywordByFamily[v]} daddr != @aliens${v} ${nftKeywordByFamily[v]} daddr != @hosts${v}`
    // Also match packets that arrive from the container bridge. This covers containers in a new subnet, which is added
    // to the nftables set `sources` only after a delay.
    const senders = [
      `${nftKeywordByFamily[v]} saddr @sources${v}`,
      ...(bridge === '' ? [] : [`iifname "${bridge}"`]),
    ]
    return senders.map((from) => `${from} ${to} counter drop`)
  }),
]
