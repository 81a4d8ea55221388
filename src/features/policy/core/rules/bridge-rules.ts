/**
 * Generates the anti-spoofing rules that bind each address to its container's bridge port.
 *
 * The rules must not affect the host's other bridges. Some kernels cannot match on the bridge itself, so every drop
 * rule matches one of our ports or addresses instead.
 */

import type { Family } from '../../../../core/ip/address.ts'
import {
  contains,
  outermostPrefixes,
  type Prefix,
  singleAddressPrefix,
} from '../../../../core/ip/prefix.ts'
import {
  buildNftPrefixSets,
  families,
  type NftTableChain,
  type NftTableObjects,
  nftKeywordByFamily,
} from '../../../../core/kernel/tables/table.ts'
import {
  addressStringsOfFamily,
  nftMatchForNdpAndMld,
  nftMatchForNeighbourDiscovery,
  type PolicyRuleInputs,
  verifiedSourceFwmark,
} from './rule-inputs.ts'

const markVerifiedAndAccept = `meta mark set meta mark | ${verifiedSourceFwmark} accept`

/** The kernel searches a set of a fixed size faster. A bridge has at most 1,023 ports. */
const addressesPerBridgeMax = 8_192

/**
 * Matches a new container by its MAC and IP address instead of its bridge port. Docker starts a container as soon as
 * the port exists, so it may send before the agent has found that port.
 */
const newContainerMatches = (end: 'saddr' | 'daddr'): string[] =>
  families.map((v) => `ether ${end} . ${nftKeywordByFamily[v]} ${end} @expected${v}`)

/**
 * Builds the bridge-family nftables rules that are common to all containers. `buildAntiSpoofingRules` builds the
 * per-container rules.
 */
export function buildBridgeRules(layout: PolicyRuleInputs): NftTableObjects {
  const { trustedPorts, remoteSubnets, serviceRanges, subnets } = layout
  const others = trustedPorts.map((name) => `"${name}"`)
  const { sets } = buildAntiSpoofingRules({ ...layout, containers: [] }, '')
  return {
    sets: [
      ...sets.map((each) => (each.name === 'known' ? { ...each, elements: others } : each)),
      makeNftSet('trusted', 'ifname', others),
      ...families.flatMap((v) => secondaryAddressSets(layout, v)),
      // Packets to the `remote` prefixes get an extra spoofing check: a container must not send from the address that
      // another container has on a second Docker network.
      ...buildNftPrefixSets({
        remote:
          serviceRanges.length > 0
            ? outermostPrefixes([...remoteSubnets, ...serviceRanges, ...subnets])
            : remoteSubnets,
      }),
    ],
    chains: [
      ...buildDetourChains(layout),
      ...buildSourceChains(layout),
      ...buildDeliveryChains(layout),
    ],
  }
}

/**
 * Builds the anti-spoofing sets and chain for one batch of containers. `suffix` makes the chain's name unique among
 * the batches.
 */
export function buildAntiSpoofingRules(layout: PolicyRuleInputs, suffix: string): NftTableObjects {
  const advertised = [
    ...layout.containers.flatMap(({ port, addresses }) =>
      port
        ? addresses.map((address) => ({ port: port.name, prefix: singleAddressPrefix(address) }))
        : [],
    ),
    ...routesOf(layout).filter(({ pools }) => pools.length === 0),
  ].filter(({ prefix }) => prefix.family === 6)
  const name = `advertised${suffix}`
  // One rule per address, because nft 1.0.2 cannot look up a neighbour advertisement's target (at bit 64) in a set.
  const rules = advertised.map(
    ({ port, prefix }) => `iifname "${port}" @th,64,128 ${formatHexRange(prefix)} return`,
  )
  const advertisers = advertised.map(({ port }) => `"${port}" : goto ${name}`)
  return {
    sets: [
      ...portSets(layout),
      ...nftSetsOfLeasedAddresses(layout),
      ...isolatedAddressSets(layout),
      makeNftSet('advertisers', 'ifname : verdict', advertisers),
    ],
    chains: rules.length > 0 ? [{ name, rules: [...rules, 'drop'] }] : [],
  }
}

export const nftSetsOfLeasedAddresses = ({
  containers,
}: PolicyRuleInputs): NftTableObjects['sets'] =>
  families.map((v) => ({
    name: `leased${v}`,
    type: `type ipv${v}_addr`,
    elements: containers.flatMap(({ addresses }) => addressStringsOfFamily(v, addresses)),
  }))

const isolatedAddressSets = ({ containers }: PolicyRuleInputs): NftTableObjects['sets'] =>
  families.map((v) =>
    makeNftSet(
      `isolated${v}`,
      `ipv${v}_addr`,
      containers.flatMap(({ addresses, ingress, egress }) =>
        (ingress.rules ?? egress.rules) ? addressStringsOfFamily(v, addresses) : [],
      ),
    ),
  )

/** Hands the frames between an isolated container and a neighbour to the host, whose rules for connections judge them. */
function buildDetourChains({ detour }: PolicyRuleInputs): NftTableChain[] {
  if (!detour) return []
  const toHost = `ether daddr set ${detour.bridgeMac} meta pkttype set host return`
  const rules = detour.subnets.flatMap(({ family, text }) => {
    const ip = nftKeywordByFamily[family]
    return [
      `${ip} saddr @isolated${family} ${ip} daddr ${text} ${toHost}`,
      `${ip} daddr @isolated${family} ${ip} saddr ${text} ${toHost}`,
    ]
  })
  return [{ name: 'detour', rules: [`${nftMatchForNeighbourDiscovery} return`, ...rules] }]
}

/** The host would tell a container about the shorter way for each packet that it routes back into the bridge. */
const redirectDropRules = ({ detour }: PolicyRuleInputs): string[] =>
  families
    .filter((v) => detour?.subnets.some(({ family }) => family === v))
    .map(
      (v) =>
        `${v === 4 ? 'icmp type redirect ip' : 'icmpv6 type nd-redirect ip6'} daddr @leased${v} drop`,
    )

const makeNftSet = (name: string, type: string, elements: readonly string[]) => ({
  name,
  type: `type ${type}`,
  elements: [...new Set(elements)],
})

function secondaryAddressSets(
  { containers }: PolicyRuleInputs,
  family: Family,
): NftTableObjects['sets'] {
  const otherAddresses = containers.flatMap(({ port, otherNetworks }) =>
    port
      ? addressStringsOfFamily(family, otherNetworks.addresses).map((address) => ({
          address,
          ports: otherNetworks.ports,
        }))
      : [],
  )
  const sources = otherAddresses.flatMap(({ address, ports }) =>
    ports.map((port) => `"${port}" . ${address}`),
  )
  return [
    makeNftSet(
      `sides${family}`,
      `ipv${family}_addr`,
      otherAddresses.map(({ address }) => address),
    ),
    makeNftSet(`side_sources${family}`, `ifname . ipv${family}_addr`, sources),
  ]
}

function portSets({ containers, trustedPorts }: PolicyRuleInputs): NftTableObjects['sets'] {
  const pinned = containers.flatMap(({ port, addresses, ingress, egress }) =>
    port ? { addresses, ingress, egress, port: `"${port.name}"`, mac: port.mac } : [],
  )
  const ports = (all: typeof pinned) => all.map(({ port }) => port)
  const expected = containers.flatMap(({ expectedMac, addresses }) =>
    expectedMac ? addresses.map((address) => ({ ...address, mac: expectedMac })) : [],
  )
  const others = trustedPorts.map((name) => `"${name}"`)
  const ofFamily = (v: Family) => {
    const own = pinned.flatMap(({ port, mac, addresses }) =>
      addressStringsOfFamily(v, addresses).map((address) => ({ port, mac, address })),
    )
    const type = `ipv${v}_addr`
    return [
      makeNftSet(
        `sources${v}`,
        `ifname . ether_addr . ${type}; size ${addressesPerBridgeMax}`,
        own.map((each) => `${each.port} . ${each.mac} . ${each.address}`),
      ),
      makeNftSet(
        `targets${v}`,
        `ifname . ${type}; size ${addressesPerBridgeMax}`,
        own.map(({ port, address }) => `${port} . ${address}`),
      ),
      makeNftSet(
        `expected${v}`,
        `ether_addr . ${type}`,
        expected.flatMap(({ family, mac, text }) => (family === v ? `${mac} . ${text}` : [])),
      ),
    ]
  }
  return [
    makeNftSet('pinned', 'ifname', ports(pinned)),
    makeNftSet(
      'known',
      'ifname',
      ports(pinned).filter((port) => !others.includes(port)),
    ),
    makeNftSet('ingress_isolated', 'ifname', ports(pinned.filter(({ ingress }) => ingress.rules))),
    makeNftSet('egress_isolated', 'ifname', ports(pinned.filter(({ egress }) => egress.rules))),
    makeNftSet(
      'senders',
      'ifname . ether_addr',
      pinned.map(({ port, mac }) => `${port} . ${mac}`),
    ),
    ...families.flatMap(ofFamily),
  ]
}

function buildSourceChains(layout: PolicyRuleInputs): NftTableChain[] {
  const routes = routesOf(layout)
  return [
    {
      name: 'advertisement',
      rules: [
        'icmpv6 type != nd-neighbor-advert drop',
        '@th,64,16 0xfe80 return',
        'iifname vmap @advertisers',
        'drop',
      ],
    },
    {
      name: 'other_source',
      rules: [
        'iifname . ether saddr != @senders drop',
        'iifname . ether saddr . arp saddr ip @sources4 accept',
        'arp saddr ip 0.0.0.0 accept',
        `ip6 saddr { ::, fe80::/10 } ${nftMatchForNdpAndMld} accept`,
        ...routes.flatMap((route) => {
          const { port, prefix } = route
          return [
            `iifname "${port}" ${matchRoutedPrefix(route, `${nftKeywordByFamily[prefix.family]} saddr`)} ${markVerifiedAndAccept}`,
            ...(prefix.family === 4
              ? [`iifname "${port}" ${matchRoutedPrefix(route, 'arp saddr ip')} accept`]
              : []),
          ]
        }),
        'drop',
      ],
    },
    {
      name: 'prerouting',
      base: 'type filter hook prerouting priority -200',
      rules: [
        ...(layout.detour ? ['meta pkttype other jump detour'] : []),
        `iifname . ether saddr . ip saddr @sources4 ${markVerifiedAndAccept}`,
        'icmpv6 type { nd-router-advert, nd-neighbor-advert, nd-redirect } iifname @pinned jump advertisement',
        `iifname . ether saddr . ip6 saddr @sources6 ${markVerifiedAndAccept}`,
        'iifname @pinned goto other_source',
        `iifname @trusted meta protocol { ip, ip6 } ${markVerifiedAndAccept}`,
        ...newContainerMatches('saddr').map((match) => `${match} ${markVerifiedAndAccept}`),
        ...families.map(
          (v) =>
            `${nftKeywordByFamily[v]} saddr @sides${v} ${nftKeywordByFamily[v]} daddr @remote${v} iifname . ${nftKeywordByFamily[v]} saddr != @side_sources${v} drop`,
        ),
      ],
    },
  ]
}

function buildDeliveryChains(layout: PolicyRuleInputs): NftTableChain[] {
  const toOwner = families.map(
    (v) => `oifname . ${nftKeywordByFamily[v]} daddr @targets${v} accept`,
  )
  const toExpected = newContainerMatches('daddr')
  const dropIsolated = ['oifname @ingress_isolated drop', 'iifname @egress_isolated drop']
  return [
    {
      name: 'unjudged',
      rules: [
        `${nftMatchForNeighbourDiscovery} return`,
        ...dropIsolated,
        ...toExpected.map((match) => `${match} drop`),
      ],
    },
    {
      name: 'new_source',
      rules: [
        // Drop ICMPv6 advertisements and redirects from a container whose bridge port is not known yet. Neighbours can
        // still learn the container's MAC address from its neighbour solicitations.
        'icmpv6 type { nd-neighbor-advert, nd-router-advert, nd-redirect } drop',
        ...newContainerMatches('saddr').map((match) => `${match} return`),
        'ether saddr . arp saddr ip @expected4 return',
        'drop',
      ],
    },
    {
      name: 'new_target',
      rules: [
        ...toExpected.map((match) => `${match} accept`),
        'ether daddr . arp daddr ip @expected4 accept',
        'drop',
      ],
    },
    {
      name: 'other_target',
      rules: [
        'ether type arp accept',
        `${nftMatchForNdpAndMld} accept`,
        ...routesOf(layout).map(
          (route) =>
            `oifname "${route.port}" ${matchRoutedPrefix(route, `${nftKeywordByFamily[route.prefix.family]} daddr`)} accept`,
        ),
        // Drop multicast to or from isolated containers here, because the IP-level rules (connection-rules.ts) cannot
        // see which bridge ports a frame goes to.
        ...dropIsolated,
        'ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00 accept',
        'drop',
      ],
    },
    {
      name: 'forward',
      base: 'type filter hook forward priority -200',
      rules: [
        // Catch frames that have bypassed the IP-level policy rules, which would have cleared this mark. A frame
        // bypasses the rules if it has a VLAN tag, or if neither br_netfilter nor the detour takes it there.
        `meta mark & ${verifiedSourceFwmark} != 0 jump unjudged`,
        'iifname != @known oifname @known jump new_source',
        ...toOwner,
        'oifname @pinned goto other_target',
        'iifname @known oifname != @known goto new_target',
      ],
    },
    {
      name: 'output',
      base: 'type filter hook output priority -200',
      rules: [
        ...redirectDropRules(layout),
        ...toOwner,
        'oifname @pinned goto other_target',
        'oifname @trusted accept',
        ...toExpected.map((match) => `${match} accept`),
        `${nftMatchForNdpAndMld} accept`,
        ...families.map((v) => `${nftKeywordByFamily[v]} daddr @leased${v} drop`),
      ],
    },
  ]
}

interface Route {
  readonly port: string
  readonly prefix: Prefix
  /**
   * The cluster's address pools that lie inside the routed prefix. The container may not use source addresses in these
   * pools, or it could impersonate other containers.
   */
  readonly pools: readonly Prefix[]
}

const routesOf = ({ containers, pools }: PolicyRuleInputs): Route[] =>
  containers.flatMap(({ port, routes = [] }) =>
    port
      ? routes.map((prefix) => ({
          port: port.name,
          prefix,
          pools: pools.filter((pool) => contains(prefix, pool)),
        }))
      : [],
  )

const matchRoutedPrefix = ({ prefix, pools }: Route, field: string): string =>
  [`${field} ${prefix.text}`, ...pools.map(({ text }) => `${field} != ${text}`)].join(' ')

function formatHexRange({ first, last }: Prefix): string {
  const hex = (value: bigint) => `0x${value.toString(16).padStart(32, '0')}`
  return first === last ? hex(first) : `${hex(first)}-${hex(last)}`
}
