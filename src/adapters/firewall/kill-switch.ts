/** The table that drops the cluster's packets if they would leave or arrive in plaintext. */

import type { KillSwitch } from '../../core/kernel/resources.ts'
import { prefixSets } from './masquerade.ts'
import type { TableContents } from './table.ts'
import { families, ip, translationChains, translationSets } from './translation.ts'

export function killSwitchContents(killSwitch: KillSwitch): TableContents {
  const { covered, spared, pools, aliens, deliveries, device, bridge, untrackedPort } = killSwitch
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
    sets: [...translationSets(killSwitch), ...prefixSets({ covered, spared, pools, aliens })],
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
    sign: /daddr @covered4 .* drop$/m,
  }
}

/** Another program's routing rule may take these packets, as that of a VPN's exit node does. */
function strayRule({ prefix, links }: KillSwitch['deliveries'][number]): string {
  const others = links.map((link) => `oifname != "${link}" `).join('')
  return `${ip[prefix.family]} daddr ${prefix.text} ${others}counter drop`
}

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
