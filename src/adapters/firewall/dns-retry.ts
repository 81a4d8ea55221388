/** The table that makes clients ask again while the agent restarts. A refusal would make their lookups fail at once. */

import type { DnsRetry } from '../../core/host/resources.ts'
import type { TableContents } from './table.ts'
import { families, ip } from './translation.ts'

/** An ICMP error quotes the packet. This is the bit at which its destination port begins. */
const quotedPort = { 4: 240, 6: 400 } as const
const icmp = { 4: 'icmp', 6: 'icmpv6' } as const

export const dnsRetryContents = ({ gateways }: DnsRetry): TableContents => ({
  sets: families.map((v) => ({
    name: `gateways${v}`,
    type: `type ipv${v}_addr`,
    elements: gateways.filter(({ family }) => family === v).map(({ text }) => text),
  })),
  chains: [
    {
      name: 'output',
      base: 'type filter hook output priority 0',
      rules: families.flatMap((v) =>
        [
          `${icmp[v]} type destination-unreachable @th,${quotedPort[v]},16 53`,
          // Only the reset that answers a SYN has this sequence number.
          'tcp sport 53 tcp flags & rst == rst tcp sequence 0',
        ].map((refusal) => `${ip[v]} saddr @gateways${v} ${refusal} drop`),
      ),
    },
  ],
  sign: /saddr @gateways4 .* drop$/m,
})
