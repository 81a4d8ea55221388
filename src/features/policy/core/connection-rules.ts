/**
 * Generates the nftables rules that decide which connections are allowed.
 *
 * The rules read the client and server from conntrack, which has the addresses after DNAT and is the same for both
 * directions. So every packet is checked, not just the first, and revoking a permission also cuts existing connections.
 */

import type { Family } from '../../../core/ip/address.ts'
import { contains, outermostPrefixes } from '../../../core/ip/prefix.ts'
import { memoizeInShards } from '../../../core/kernel/tables/parts.ts'
import {
  buildNftPrefixSets,
  families,
  isInterfaceNameUsableInRules,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
  nftFamilyKeyword,
} from '../../../core/kernel/tables/table.ts'
import {
  compileAllowRules,
  nftExprForClientAddress,
  nftExprForServerAddress,
  nftSetNameForGateways,
  nftSetNameForHostAddresses,
} from './admitting-rules.ts'
import {
  buildAntiSpoofingRules,
  buildBridgeRules,
  nftSetsOfLeasedAddresses,
} from './frame-rules.ts'
import type { GatewayAndNodeAddress } from './gateways.ts'
import type { AddressGroup } from './groups.ts'
import {
  addressStringsOfFamily,
  type ContainerWithPolicy,
  mapSecondaryAddressesToPrimary,
  nftMatchForNdpAndMld,
  nftMatchForNeighbourDiscovery,
  type PolicyRuleInputs,
  verifiedSourceFwmark,
} from './layout.ts'
import { SharedNftObjects } from './shared-objects.ts'

export const policyDirections = ['ingress', 'egress'] as const
export type PolicyDirection = (typeof policyDirections)[number]

const ends = {
  ingress: { own: nftExprForServerAddress, peer: nftExprForClientAddress, header: 'daddr' },
  egress: { own: nftExprForClientAddress, peer: nftExprForServerAddress, header: 'saddr' },
} as const

/**
 * Returns the name of the nftables set that holds the addresses of containers whose traffic is restricted in
 * `direction`. Each element counts the packets dropped for its address.
 */
export const nameOfIsolatedAddressSet = (direction: PolicyDirection, v: Family): string =>
  `${direction}_isolated${v}`

export function buildPolicyTable(given: PolicyRuleInputs): NftTableContents {
  // Only a few containers need rules in the shared chains: those that are also attached to other networks, act as a
  // router for some prefixes, or are temporarily blocked.
  const unusual = given.containers.filter(
    ({ otherNetworks, routes, isHeld }) =>
      otherNetworks.addresses.length > 0 || routes?.length || isHeld,
  )
  const otherAddresses = mapSecondaryAddressesToPrimary({ ...given, containers: unusual })
  const layout = {
    ...given,
    containers: unusual,
    gateways: otherAddresses.length > 0 ? [...given.gateways, ...otherAddresses] : given.gateways,
  }
  const served = servedIn(layout)
  const isIsolated = (direction: PolicyDirection) =>
    direction === 'ingress' || given.containers.some(({ egress }) => egress.rules)
  const filters = policyDirections
    .filter(isIsolated)
    .flatMap((direction) => filter(layout, direction))
  const translation = secondaryAddressSnat(layout)
  const gateways = layout.gateways.map(({ gateway }) => gateway)
  const addressSets = served.flatMap((v) => [
    {
      name: nftSetNameForGateways(v),
      type: `type ipv${v}_addr`,
      elements: [...new Set(addressStringsOfFamily(v, gateways))],
    },
    {
      name: nftSetNameForHostAddresses(v),
      type: `type ipv${v}_addr`,
      elements: addressStringsOfFamily(v, layout.hostAddresses),
    },
  ])
  const common = { ...layout, containers: [], groups: [], remote: [] }
  // When isolating projects, split the containers into groups by hash and cache each group's rules, so that unchanged
  // groups are not rebuilt. In Kubernetes mode, skip the cache, because every change regenerates the rules of all Pods
  // anyway.
  const blocks =
    layout.mode === 'projects'
      ? blocksOfContainers(given.containers, common)
      : [containerParts(given.containers, common)]
  const groups = layout.groups.map((group) => groupPart(group, served, otherAddresses))
  return {
    sets: [...addressSets, ...containerParts([], common).packets.sets, ...translation.sets],
    chains: [...sourceCheck(layout), ...filters, ...translation.chains],
    parts: [...groups, ...blocks.map(({ packets }) => packets)],
    frames: { ...buildBridgeRules(layout), parts: blocks.map(({ frames }) => frames) },
    marker: /goto from_bridge$/m,
    bridge: layout.bridge,
  }
}

const servedIn = ({ pools }: PolicyRuleInputs): Family[] =>
  families.filter((v) => pools.some(({ family }) => family === v))

/**
 * Splits the containers into hash buckets, and builds and caches each bucket's rules. The hash key is the bridge port:
 * containers on one port share nftables set elements, so they must be in the same bucket.
 */
const blocksOfContainers = memoizeInShards(
  ({ port, addresses }: ContainerWithPolicy) => port?.name ?? addresses[0]?.text ?? '',
  containerParts,
)

function containerParts(
  containers: readonly ContainerWithPolicy[],
  common: PolicyRuleInputs,
  block?: number,
): Record<'packets' | 'frames', NftTableObjects> {
  const layout = { ...common, containers }
  const suffix = block === undefined ? '' : `${block}`
  const shared = new SharedNftObjects(suffix)
  const all = policyDirections.map((direction) => isolationOf(layout, direction, shared))
  return {
    packets: {
      sets: [...nftSetsOfLeasedAddresses(layout), ...[shared, ...all].flatMap(({ sets }) => sets)],
      chains: [shared, ...all].flatMap(({ chains }) => chains),
    },
    frames: buildAntiSpoofingRules(layout, suffix),
  }
}

/** Caches the nftables sets of each address group, keyed by the group's `version`. */
const groupParts = new WeakMap<object, NftTableObjects>()

function groupPart(
  group: AddressGroup,
  served: readonly Family[],
  otherAddresses: readonly GatewayAndNodeAddress[],
): NftTableObjects {
  const known = otherAddresses.length === 0 && groupParts.get(group.version)
  if (known) return known
  const members = otherAddresses.flatMap(({ gateway, node }) =>
    group.has(node.text) ? gateway : [],
  )
  const sets = served.map((v) => {
    const more = addressStringsOfFamily(v, members)
    return {
      name: `${group.name}_${v}`,
      type: `type ipv${v}_addr${group.hasPorts ? ' . inet_service' : ''}`,
      elements: more.length > 0 ? [...new Set([...group.elements(v), ...more])] : group.elements(v),
    }
  })
  const part = { sets, chains: [] }
  if (otherAddresses.length === 0) groupParts.set(group.version, part)
  return part
}

function sourceCheck(layout: PolicyRuleInputs): NftTableChain[] {
  const { bridge, uplink, pools } = layout
  const otherAddresses = mapSecondaryAddressesToPrimary(layout).map(({ gateway }) => gateway)
  const notUplink =
    uplink !== '' && isInterfaceNameUsableInRules(uplink) ? ` iifname != "${uplink}"` : ''
  return [
    {
      name: 'from_bridge',
      rules: [
        `meta mark & ${verifiedSourceFwmark} != 0 meta mark set meta mark & ${~verifiedSourceFwmark >>> 0} accept`,
        `${nftMatchForNdpAndMld} accept`,
        // Accept the host's own multicast, which loops back as if it came from the bridge.
        'meta pkttype != host fib saddr type local accept',
        'drop',
      ],
    },
    {
      name: 'prerouting',
      // Run right after conntrack, so that our packet mark is cleared before other programs' rules can see it.
      base: 'type filter hook prerouting priority -199',
      rules: [
        `iifname "${bridge}" goto from_bridge`,
        // Drop a packet from a bridge if its source address is in a container pool, but is not routed back through
        // that bridge (a reverse path check). Replies are exempt, because a container on two networks may receive a
        // request on one and reply on the other.
        ...pools.map(
          ({ family, text }) =>
            `meta iifkind "bridge"${notUplink} ${nftFamilyKeyword[family]} saddr ${text} ct direction original fib saddr . iif oif missing drop`,
        ),
        ...pools.flatMap(({ family, text }) => {
          const from = addressStringsOfFamily(family, otherAddresses).join(', ')
          const ends = `${nftFamilyKeyword[family]} saddr { ${from} } ${nftFamilyKeyword[family]} daddr ${text}`
          return from === '' ? [] : `${ends} fib saddr . iif oif missing drop`
        }),
      ],
    },
  ]
}

function isolationOf(
  layout: PolicyRuleInputs,
  direction: PolicyDirection,
  shared: SharedNftObjects,
): NftTableObjects {
  const { peer } = ends[direction]
  const served = servedIn(layout)
  const isolated = layout.containers.filter((container) => container[direction].rules)
  const isolatedIn = (v: Family) =>
    isolated.flatMap((container) =>
      addressStringsOfFamily(v, container.addresses).map((text) => ({ container, text })),
    )
  const chainOf = (address: string) => `${direction}_${address.replaceAll(/[.:]/g, '_')}`
  const sets = served.flatMap((v) => [
    {
      name: `${direction}${v}`,
      type: `type ipv${v}_addr : verdict`,
      elements: isolatedIn(v).map(({ text }) => `${text} : jump ${chainOf(text)}`),
    },
    {
      name: nameOfIsolatedAddressSet(direction, v),
      type: `type ipv${v}_addr; counter`,
      elements: isolatedIn(v).map(({ text }) => text),
    },
  ])
  const chains = served.flatMap((v) => {
    const own = isolatedIn(v)
    const gateways = direction === 'ingress' ? layout.gateways : []
    const [pool = ''] = addressStringsOfFamily(v, layout.pools)
    const scope = { v, peer: peer(v), gateways, shared, pool }
    const otherAddresses = Map.groupBy(
      mapSecondaryAddressesToPrimary(layout),
      ({ node }) => node.text,
    )
    const selvesOf = (text: string) => [
      text,
      ...(otherAddresses.get(text) ?? []).map(({ gateway }) => gateway.text),
    ]
    const admitting = compileAllowRules(
      own.map(({ container }) => container[direction].rules ?? []),
      scope,
    )
    // Always admit the container itself, because it may connect to itself through a Service.
    return own.map(
      ({ text }, at): NftTableChain => ({
        name: chainOf(text),
        rules: [
          ...(admitting[at] ?? []),
          ...selvesOf(text).map((self) => `${peer(v)} ${self} accept`),
        ],
      }),
    )
  })
  return { sets, chains }
}

function filter(layout: PolicyRuleInputs, direction: PolicyDirection): NftTableChain[] {
  const { own, header } = ends[direction]
  const served = servedIn(layout)
  const untracked = {
    name: `${direction}_untracked`,
    rules: [
      `${nftMatchForNeighbourDiscovery} accept`,
      ...served.map(
        (v) => `${nftFamilyKeyword[v]} ${header} @${nameOfIsolatedAddressSet(direction, v)} drop`,
      ),
    ],
  }
  const rules = [
    ...(direction === 'ingress' ? reusedAddressDrops(layout) : []),
    ...served.map((v) => `${own(v)} vmap @${direction}${v}`),
    ...(direction === 'ingress' ? unleasedDrops(layout) : []),
    'ct state related accept',
    ...served.map((v) => `${own(v)} @${nameOfIsolatedAddressSet(direction, v)} drop`),
    `ct state invalid,untracked goto ${untracked.name}`,
  ]
  const base = 'type filter hook forward priority filter'
  return [untracked, { name: direction, base, rules }]
}

/**
 * Drops packets to local addresses that have no lease. Otherwise they would wait for ARP, and then be delivered to the
 * next container that gets the address. Ranges that are routed through a container are exempt.
 */
function unleasedDrops({ bridge, subnets, containers }: PolicyRuleInputs): string[] {
  const routed = containers.flatMap(({ routes = [] }) => routes)
  return subnets.map((subnet) => {
    const to = `${nftFamilyKeyword[subnet.family]} daddr`
    const parts = routed.filter((each) => each.length > subnet.length && contains(subnet, each))
    const spared = [`@leased${subnet.family}`, ...outermostPrefixes(parts).map(({ text }) => text)]
    const unless = spared.map((each) => `${to} != ${each}`).join(' ')
    return `oifname "${bridge}" meta pkttype host ${to} ${subnet.text} ${unless} drop`
  })
}

/**
 * Cuts a local container off from other hosts if its address was just reused. Those hosts may still mistake it for the
 * container that had the address before.
 *
 * In `projects` mode, only remote addresses in the container pool are blocked. In Kubernetes mode, all remote
 * addresses are blocked, because Pods can also be reached through host ports.
 */
function reusedAddressDrops({ mode, bridge, pools, containers }: PolicyRuleInputs): string[] {
  const held = containers.flatMap(({ isHeld, addresses }) => (isHeld ? addresses : []))
  return pools.flatMap(({ family, text: pool }) => {
    const texts = addressStringsOfFamily(family, held)
    const drop = (own: string, link: string, peer: string): string => {
      const inPool = mode === 'projects' ? ` ${nftFamilyKeyword[family]} ${peer} ${pool}` : ''
      return `${nftFamilyKeyword[family]} ${own} { ${texts.join(', ')} } ${link} != "${bridge}"${inPool} drop`
    }
    return texts.length > 0
      ? [drop('saddr', 'oifname', 'daddr'), drop('daddr', 'iifname', 'saddr')]
      : []
  })
}

/**
 * Builds SNAT rules for containers that also have another network. Packets that they send to the cluster through that
 * network get their starling address as the source. Otherwise the packets would be masqueraded, and rejected by the
 * receiver's policy.
 */
function secondaryAddressSnat({ containers, remote }: PolicyRuleInputs): NftTableObjects {
  const sets = families.map((v) => {
    const pairs = containers.flatMap(({ otherNetworks, addresses }) => {
      const own = addresses.find(({ family }) => family === v)
      return own
        ? addressStringsOfFamily(v, otherNetworks.addresses).map(
            (text) => [text, own.text] as const,
          )
        : []
    })
    const elements = [...new Map(pairs)].map((pair) => pair.join(' : '))
    return { name: `sides${v}`, type: `type ipv${v}_addr : ipv${v}_addr`, elements }
  })
  const chain = {
    name: 'postrouting',
    base: 'type nat hook postrouting priority 95',
    rules: families.map(
      (v) =>
        `${nftFamilyKeyword[v]} daddr @remote${v} snat ${nftFamilyKeyword[v]} to ${nftFamilyKeyword[v]} saddr map @sides${v}`,
    ),
  }
  return {
    sets: [...sets, ...buildNftPrefixSets({ remote })],
    chains: remote.length > 0 ? [chain] : [],
  }
}
