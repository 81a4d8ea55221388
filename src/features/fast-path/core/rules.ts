/** Builds the nftables rules that choose which connections enter the flowtable. */

import { type Address, address, addressBitLength, type Family } from '../../../core/ip/address.ts'
import { hostBitsOf, type Pool } from '../../../core/ip/pool.ts'
import { comparePrefixes, type Prefix } from '../../../core/ip/prefix.ts'
import { type NftTableContents, nftKeywordByFamily } from '../../../core/kernel/tables/table.ts'

export interface OffloadScope {
  readonly pools: readonly Pool[]
  readonly bridge: string
  /** The interfaces that lead to other hosts, and on which connections may take the fast path. */
  readonly links: readonly string[]
  readonly ownSubnets: readonly Prefix[]
  /** Where the containers of other hosts have their addresses. The prefixes must not overlap. */
  readonly remoteSubnets: readonly Prefix[]
}

export const flowtableName = 'flows'

/** The set of the remote subnets with which a connection has entered the flowtable. */
export const busySubnetsSetName = (family: Family): string => `busy${family}`

/** The conntrack label of a connection whose reply has passed all rules. */
const answeredLabel = 83

export function buildOffloadRules(scope: OffloadScope): NftTableContents {
  return {
    sets: scope.pools.flatMap(({ prefix: { family } }) => [
      rangeSet(`own${family}`, family, scope.ownSubnets),
      rangeSet(`remote${family}`, family, scope.remoteSubnets),
      {
        name: busySubnetsSetName(family),
        type: `type ipv${family}_addr; size 65535; flags dynamic`,
        elements: [],
      },
    ]),
    chains: [
      {
        name: 'add_flow',
        // One packet opens the fast path in both directions, so wait until a reply has passed too. Conntrack's own state
        // does not show that, because it also counts a reply that the firewall has dropped. With the label, a stream
        // that flows in one direction finds its way into the next flowtable.
        rules: [
          `ct direction reply ct label set ${answeredLabel} flow add @${flowtableName}`,
          `ct label ${answeredLabel} flow add @${flowtableName}`,
        ],
      },
      {
        name: 'forward',
        // Run after every chain that could drop the packet.
        base: 'type filter hook forward priority 2147483647',
        rules: [
          'meta l4proto != { tcp, udp } return',
          'ct state != established return',
          // The address of a translated source says nothing about who has sent the packet.
          'ct status snat return',
          ...scope.pools.flatMap((pool) =>
            scope.links.flatMap((link) => rulesFor(link, pool, scope)),
          ),
        ],
      },
    ],
    marker: /flow add/,
    bridge: scope.bridge,
  }
}

function rulesFor(link: string, pool: Pool, { bridge }: OffloadScope): string[] {
  const { family } = pool.prefix
  const header = nftKeywordByFamily[family]
  const { containerMask, subnetMask } = masksOf(pool)
  const offload = (own: string, remote: string): string =>
    [
      `${header} ${own} @own${family}`,
      `${header} ${remote} @remote${family}`,
      // The first two addresses of a subnet belong to its host, which also lends the gateway's to clients from its LAN.
      `${header} ${remote} & ${containerMask.text} != ${address(family, 0n).text}`,
      `add @${busySubnetsSetName(family)} { ${header} ${remote} & ${subnetMask.text} }`,
      'goto add_flow',
    ].join(' ')
  return [
    `iifname "${bridge}" oifname "${link}" ${offload('saddr', 'daddr')}`,
    // The kernel sends a flow's replies out of the interface on which this packet has arrived, if need be by the
    // default route. While two hosts change their path, that is not the interface of our route.
    `iifname "${link}" oifname "${bridge}" fib saddr oifname "${link}" ${offload('daddr', 'saddr')}`,
  ]
}

/** `containerMask` has all host bits but the last. */
function masksOf(pool: Pool): Record<'containerMask' | 'subnetMask', Address> {
  const { prefix } = pool
  const bits = addressBitLength(prefix.family)
  const hostMask = hostBitsOf(pool)
  return {
    containerMask: address(prefix.family, hostMask - 1n),
    subnetMask: address(prefix.family, ((1n << BigInt(bits)) - 1n) ^ hostMask),
  }
}

/** Joins adjacent prefixes. Nodes take the lowest free subnets, so those of a thousand hosts make only a few ranges. */
function rangeSet(
  name: string,
  family: Family,
  prefixes: readonly Prefix[],
): NftTableContents['sets'][number] {
  const ranges: Record<'first' | 'last', bigint>[] = []
  const sorted = prefixes.filter((each) => each.family === family).sort(comparePrefixes)
  for (const { first, last } of sorted) {
    const previous = ranges.at(-1)
    if (previous?.last === first - 1n) previous.last = last
    else ranges.push({ first, last })
  }
  return {
    name,
    type: `type ipv${family}_addr; flags interval`,
    elements: ranges.map(({ first, last }) =>
      [...new Set([first, last])].map((value) => address(family, value).text).join('-'),
    ),
  }
}
