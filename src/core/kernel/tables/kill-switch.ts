/** The table that drops the cluster's packets if they would leave or arrive in plaintext. */

import type { Prefix } from '../../ip/prefix.ts'
import { families, ip, prefixSets, type Table, type TableContents } from './table.ts'
import { type Translation, translationChains, translationSets } from './translation.ts'

/** Packets from and to `covered` pass only through the device, and so do those from `hosts` to `sources`. */
export interface KillSwitch extends Translation {
  readonly covered: readonly Prefix[]
  /** This host's own networks inside them. */
  readonly spared: readonly Prefix[]
  /** Containers send no plaintext to these either, because a node may have left, or joined unnoticed. */
  readonly pools: readonly Prefix[]
  /** The parts of the pools to which other programs have routes. */
  readonly aliens: readonly Prefix[]
  /** This host's own prefixes. With `pools`, packets that the device decrypts for any other are not forwarded. */
  readonly own: readonly Prefix[]
  /** Packets that the device decrypts for one of these leave only by the bridge or its `links`. */
  readonly deliveries: readonly { readonly prefix: Prefix; readonly links: readonly string[] }[]
  /** Outer packets from and to this port bypass connection tracking. 0 if none do. */
  readonly untrackedPort: number
}

export const killSwitchTable: Table<KillSwitch> = {
  name: 'killSwitch',
  suffix: '-encrypt',
  part: 'kill-switch',
  contents: contentsOf,
}

function contentsOf(killSwitch: KillSwitch): TableContents {
  const { covered, spared, pools, aliens, own, deliveries, device, bridge, untrackedPort } =
    killSwitch
  // A packet with one other port may belong to a host behind NAT, which a rule cannot name.
  const untracked = (rule: string) =>
    untrackedPort ? [`udp sport ${untrackedPort} udp dport ${untrackedPort} ${rule}`] : []
  const safe = ['lo', device, ...(bridge === '' ? [] : [bridge])]
    .map((link) => `"${link}"`)
    .join(', ')
  const dropping = (field: 'saddr' | 'daddr') =>
    families.map(
      (v) => `${ip[v]} ${field} @covered${v} ${ip[v]} ${field} != @spared${v} counter drop`,
    )
  return {
    sets: [...translationSets(killSwitch), ...prefixSets({ covered, spared, pools, aliens, own })],
    chains: [
      {
        name: 'arriving',
        // Before NAT, where replies and calls to published ports still have the host's address.
        base: 'type filter hook prerouting priority -300',
        rules: [
          ...untracked('fib daddr type local notrack return'),
          `iifname { ${safe} } return`,
          ...dropping('saddr'),
          ...families.map(
            (v) => `${ip[v]} saddr @hosts${v} ${ip[v]} daddr @sources${v} counter drop`,
          ),
        ],
      },
      {
        name: 'output',
        base: 'type filter hook output priority -300',
        rules: untracked('notrack'),
      },
      {
        name: 'forwarded',
        // Not in postrouting, where the outer packets of the kernel's WireGuard seem to come from the device too.
        base: 'type filter hook forward priority 0',
        rules: pools.length > 0 ? [`oifname { ${safe} } return`, ...unlistedRules(device)] : [],
      },
      {
        name: 'leaving',
        base: 'type filter hook postrouting priority 0',
        rules: [
          ...untracked('iif 0 return'),
          `oifname { ${safe} } return`,
          ...dropping('daddr'),
          ...deliveries.map((delivery) => `iifname "${device}" ${strayRule(delivery)}`),
          ...(pools.length > 0 ? unclaimedRules(bridge) : []),
        ],
      },
      ...translationChains(killSwitch),
    ],
    marker: /daddr @covered4 .* drop$/m,
    bridge,
  }
}

/** Another program's routing rule may take these packets, as that of a VPN's exit node does. */
function strayRule({ prefix, links }: KillSwitch['deliveries'][number]): string {
  const others = links.map((link) => `oifname != "${link}" `).join('')
  return `${ip[prefix.family]} daddr ${prefix.text} ${others}counter drop`
}

/**
 * Peers send to a new prefix before this table lists it, and to a former one until they learn of its end. Translated
 * connections may lead anywhere.
 */
const unlistedRules = (device: string): string[] => [
  'ct status snat,dnat return',
  ...families.map((v) => `iifname "${device}" ${ip[v]} daddr != @own${v} counter drop`),
]

/** The pool may overlap the operator's own network, so the host itself and published ports still answer there. */
const unclaimedRules = (bridge: string): string[] => [
  'ct status dnat ct direction reply return',
  ...families.flatMap((v) => {
    const to = `${ip[v]} daddr @pools${v} ${ip[v]} daddr != @aliens${v} ${ip[v]} daddr != @hosts${v}`
    // The set lags behind a new subnet.
    const senders = [
      `${ip[v]} saddr @sources${v}`,
      ...(bridge === '' ? [] : [`iifname "${bridge}"`]),
    ]
    return senders.map((from) => `${from} ${to} counter drop`)
  }),
]
