/** The nftables table that records which prefixes packets are sent to and received from. It modifies no packet. */

import { type Address, addressBitLength, type Family } from '../../ip/address.ts'
import { type Prefix, prefix } from '../../ip/prefix.ts'
import { addressPrechecks } from './prechecks.ts'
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
  { name: 'sent', link: 'oifname', port: 'sport', address: 'daddr' },
  { name: 'heard', link: 'iifname', port: 'dport', address: 'saddr' },
] as const

/**
 * One chain records both directions, because each further one would cost every packet of the host. It misses the replies
 * to the host's own packets, so those paths are only checked more often.
 */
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
    chains: [
      ...directions.map(({ name, link, port, address }) => ({
        name: `record-${name}`,
        rules: [
          `${link} "${bridge}" return`,
          `udp ${port} ${probePort} return`,
          ...groups.map((group) => {
            const { family, match, key } = expressionsFor(group, address)
            return `${match} update @${name}${family} { ${key} }`
          }),
        ],
      })),
      {
        name: 'postrouting',
        base: 'type filter hook postrouting priority 300',
        rules: [
          'oif "lo" accept',
          ...directions.flatMap(({ name, address }) =>
            addressPrechecks(
              address,
              groups.flatMap(({ within }) => within),
            ).map((match) => `${match} jump record-${name}`),
          ),
        ],
      },
    ],
    marker: /update @sent/,
    bridge,
  }
}

function expressionsFor(
  { within, length }: TrafficTrackingConfig['groups'][number],
  address: 'saddr' | 'daddr',
): { family: Family; match: string; key: string } {
  const family = within[0]?.family ?? 4
  const field = `${nftKeywordByFamily[family]} ${address}`
  const allOnes = (1n << BigInt(addressBitLength(family))) - 1n
  const [mask] = prefix(family, allOnes, length).text.split('/')
  const texts = within.map(({ text }) => text).join(', ')
  // Write a single prefix without braces, because nftables matches it faster than a set with one element.
  const match = within.length > 1 ? `{ ${texts} }` : texts
  return { family, match: `${field} ${match}`, key: `${field} & ${mask}` }
}
