/** The nftables table that records which prefixes packets are sent to and received from. It modifies no packet. */

import { type Address, addressBitLength } from '../../ip/address.ts'
import { type Prefix, prefix } from '../../ip/prefix.ts'
import {
  families,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from './table.ts'

export interface TrafficTrackingConfig {
  /**
   * The address ranges to track. Each range in `within` is divided into prefixes of `length` bits, such as /24s, and
   * traffic is recorded per prefix. A group never mixes IPv4 and IPv6.
   */
  readonly groups: readonly { readonly within: readonly Prefix[]; readonly length: number }[]
  readonly bridge: string
  /** The local UDP port used for path probes. Probes and their replies are not recorded as traffic. */
  readonly probePort: number
}

/** The network addresses of the prefixes that had traffic in the last `recentTrafficWindowSeconds`. */
export type RecentTraffic = Readonly<Record<'sent' | 'heard', readonly Address[]>>

export const recentTrafficWindowSeconds = 5
/**
 * The size limit of each nftables set of recently active prefixes. When a set is full, the kernel adds no prefix until
 * an entry expires.
 */
const prefixesPerSetMax = 16_384

export const trafficActivityTable: NftTableDefinition<TrafficTrackingConfig> = {
  name: 'activity',
  suffix: '-paths',
  part: 'paths',
  contents: buildActivityTable,
}

const directions = [
  { name: 'sent', hook: 'postrouting', link: 'oifname', port: 'sport', address: 'daddr' },
  { name: 'heard', hook: 'prerouting', link: 'iifname', port: 'dport', address: 'saddr' },
] as const

function buildActivityTable({
  groups,
  bridge,
  probePort,
}: TrafficTrackingConfig): NftTableContents {
  return {
    sets: directions.flatMap(({ name }) =>
      families.map((v) => ({
        name: `${name}${v}`,
        type: `type ipv${v}_addr; size ${prefixesPerSetMax}; flags dynamic, timeout; timeout ${recentTrafficWindowSeconds}s`,
        elements: [],
      })),
    ),
    chains: directions.map(({ name, hook, link, port, address }) => ({
      name,
      base: `type filter hook ${hook} priority 300`,
      rules: [
        `${link} "${bridge}" return`,
        `udp ${port} ${probePort} return`,
        ...groups.map(({ within, length }) => {
          const family = within[0]?.family ?? 4
          const field = `${nftKeywordByFamily[family]} ${address}`
          const [mask] = prefix(
            family,
            (1n << BigInt(addressBitLength(family))) - 1n,
            length,
          ).text.split('/')
          const texts = within.map(({ text }) => text).join(', ')
          // Write a single prefix without braces, because nftables matches it faster than a set with one element.
          const match = within.length > 1 ? `{ ${texts} }` : texts
          return `${field} ${match} update @${name}${family} { ${field} & ${mask} }`
        }),
      ],
    })),
    marker: /update @sent/,
    bridge,
  }
}
