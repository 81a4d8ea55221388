/**
 * The table that protects the tunnel's port. It drops packets from strangers, and those in which a member uses another
 * one's addresses.
 */

import type { TunnelGuard } from '../../core/host/resources.ts'
import { bitsOf, type Family } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { TableContents } from './table.ts'

/**
 * Position of the inner packet's type and source, in bits from the start of the UDP header. Its 8 bytes are followed by
 * 8 of VXLAN-GPE, of which the fourth gives the type.
 */
const nextProtocol = '@th,88,8'
const inner = {
  4: { protocol: 1, source: '@th,224,32' },
  6: { protocol: 2, source: '@th,192,128' },
} as const

const families = [4, 6] as const
const outer = { 4: 'ip saddr', 6: 'ip6 saddr' } as const

export const guardContents = ({ port, senders }: TunnelGuard): TableContents => ({
  sets: pairs.map(({ name, type, isOf }) => ({
    name,
    type,
    elements: senders
      .filter(({ address, prefix }) => isOf(address.family, prefix.family))
      .map(({ address, prefix }) => `${address.text} . ${rangeOf(prefix)}`),
  })),
  chain: 'input',
  rules: [
    'type filter hook input priority -10; policy accept;',
    ...pairs.map(({ name, match }) => `udp dport ${port} ${match} @${name} accept`),
    `udp dport ${port} drop`,
  ],
})

/** One set for each combination of outer and inner family. */
const pairs = families.flatMap((outside) =>
  families.map((inside) => {
    const { protocol, source } = inner[inside]
    return {
      name: `ipv${inside}_in_ipv${outside}`,
      type: `typeof ${outer[outside]} . ${source}`,
      match: `${nextProtocol} ${protocol} ${outer[outside]} . ${source}`,
      isOf: (sender: Family, sent: Family) => sender === outside && sent === inside,
    }
  }),
)

/** nft does not accept prefixes for raw bits. */
const rangeOf = ({ first, last, family }: Prefix): string => {
  const digits = bitsOf(family) / 4
  return `0x${first.toString(16).padStart(digits, '0')}-0x${last.toString(16).padStart(digits, '0')}`
}
