/**
 * Generates the nftables rules that decide which connections are allowed.
 *
 * The rules read the client and server from conntrack, which has the addresses after DNAT and is the same for both
 * directions. So any packet can stand for its connection, and revoking a permission also cuts existing connections.
 */

import type { Family } from '../../../../core/ip/address.ts'
import { contains, outermostPrefixes } from '../../../../core/ip/prefix.ts'
import { beforeMarking } from '../../../../core/kernel/tables/forward-marks.ts'
import { memoizePerHashBucket } from '../../../../core/kernel/tables/parts.ts'
import {
  buildNftPrefixSets,
  families,
  isInterfaceNameUsableInRules,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
  nftKeywordByFamily,
} from '../../../../core/kernel/tables/table.ts'
import type { AddressGroup } from '../allowed/address-groups.ts'
import {
  compileAllowRules,
  nftExprForClientAddress,
  nftExprForServerAddress,
  nftSetNameForGateways,
  nftSetNameForHostAddresses,
} from './allow-rules.ts'
import {
  buildAntiSpoofingRules,
  buildBridgeRules,
  nftSetsOfLeasedAddresses,
} from './bridge-rules.ts'
import type { GatewayAndNodeAddress } from './gateways.ts'
import {
  addressStringsOfFamily,
  type ContainerWithPolicy,
  mapSecondaryAddressesToPrimary,
  nftMatchForNdpAndMld,
  nftMatchForNeighbourDiscovery,
  type PolicyRuleInputs,
  verifiedSourceFwmark,
} from './rule-inputs.ts'
import { SharedNftObjects } from './shared-nft-objects.ts'

export const policyDirections = ['ingress', 'egress'] as const
export type PolicyDirection = (typeof policyDirections)[number]

const addressExprsByDirection = {
  ingress: { own: nftExprForServerAddress, peer: nftExprForClientAddress, header: 'daddr' },
  egress: { own: nftExprForClientAddress, peer: nftExprForServerAddress, header: 'saddr' },
} as const

/**
 * Returns the name of the nftables set that holds the addresses of containers whose traffic is restricted in
 * `direction`. Each element counts the packets dropped for its address.
 */
export const isolationSetName = (direction: PolicyDirection, family: Family): string =>
  `${direction}_isolated${family}`

/** An empty set, which tells a restarted agent that the table did not isolate projects. */
export const declaredOnlySetName = 'declared_only'

export function buildPolicyTable(inputs: PolicyRuleInputs): NftTableContents {
  // Only a few containers need rules in the shared chains: those that are also attached to other networks, act as a
  // router for some prefixes, or are temporarily blocked.
  const needingSharedRules = inputs.containers.filter(
    ({ otherNetworks, routes, isBlockedAfterReuse }) =>
      otherNetworks.addresses.length > 0 || routes?.length || isBlockedAfterReuse,
  )
  const otherAddresses = mapSecondaryAddressesToPrimary({
    ...inputs,
    containers: needingSharedRules,
  })
  const layout = {
    ...inputs,
    containers: needingSharedRules,
    gateways: otherAddresses.length > 0 ? [...inputs.gateways, ...otherAddresses] : inputs.gateways,
  }
  const served = poolFamilies(layout)
  const isIsolated = (direction: PolicyDirection) =>
    direction === 'ingress' || inputs.containers.some(({ egress }) => egress.rules)
  const filters = policyDirections
    .filter(isIsolated)
    .flatMap((direction) => buildFilterChains(layout, direction))
  const translation = secondaryAddressSnat(layout)
  const gateways = layout.gateways.map(({ gateway }) => gateway)
  const addressSets = served.flatMap((family) => [
    {
      name: nftSetNameForGateways(family),
      type: `type ipv${family}_addr`,
      elements: [...new Set(addressStringsOfFamily(family, gateways))],
    },
    {
      name: nftSetNameForHostAddresses(family),
      type: `type ipv${family}_addr`,
      elements: addressStringsOfFamily(family, layout.hostAddresses),
    },
  ])
  const common = { ...layout, containers: [], groups: [], remoteSubnets: [] }
  // For Compose projects, build the rules in cached shards, so that a change rebuilds only one shard. For Kubernetes a
  // cache would not help, because every change regenerates the rules of all Pods.
  const shards =
    layout.mode === 'projects'
      ? buildContainerShards(inputs.containers, common)
      : [buildContainerRules(inputs.containers, common)]
  const groups = layout.groups.map((group) => buildGroupSets(group, served, otherAddresses))
  return {
    sets: [
      ...(layout.isDeclaredOnly
        ? [{ name: declaredOnlySetName, type: 'type ipv4_addr', elements: [] }]
        : []),
      ...addressSets,
      ...buildContainerRules([], common).packets.sets,
      ...translation.sets,
    ],
    chains: [...buildSourceCheckChains(layout), ...filters, ...translation.chains],
    parts: [...groups, ...shards.map(({ packets }) => packets)],
    frames: { ...buildBridgeRules(layout), parts: shards.map(({ frames }) => frames) },
    marker: /goto from_bridge$/m,
    bridge: layout.bridge,
  }
}

const poolFamilies = ({ pools }: PolicyRuleInputs): Family[] =>
  families.filter((v) => pools.some(({ family }) => family === v))

/**
 * Splits the containers into hash buckets, and builds and caches each bucket's rules. The hash key is the bridge port:
 * containers on one port share nftables set elements, so they must be in the same bucket.
 */
const buildContainerShards = memoizePerHashBucket(
  ({ port, addresses }: ContainerWithPolicy) => port?.name ?? addresses[0]?.text ?? '',
  buildContainerRules,
)

function buildContainerRules(
  containers: readonly ContainerWithPolicy[],
  common: PolicyRuleInputs,
  shard?: number,
): Record<'packets' | 'frames', NftTableObjects> {
  const layout = { ...common, containers }
  const suffix = shard === undefined ? '' : `${shard}`
  const shared = new SharedNftObjects(suffix)
  const all = policyDirections.map((direction) => buildIsolationRules(layout, direction, shared))
  return {
    packets: {
      sets: [...nftSetsOfLeasedAddresses(layout), ...[shared, ...all].flatMap(({ sets }) => sets)],
      chains: [shared, ...all].flatMap(({ chains }) => chains),
    },
    frames: buildAntiSpoofingRules(layout, suffix),
  }
}

/** Caches the nftables sets of each address group, keyed by the group's `version`. */
const groupSetsCache = new WeakMap<object, NftTableObjects>()

function buildGroupSets(
  group: AddressGroup,
  served: readonly Family[],
  otherAddresses: readonly GatewayAndNodeAddress[],
): NftTableObjects {
  const known = otherAddresses.length === 0 && groupSetsCache.get(group.version)
  if (known) return known
  const members = otherAddresses.flatMap(({ gateway, node }) =>
    group.has(node.text) ? gateway : [],
  )
  const sets = served.map((family) => {
    const more = addressStringsOfFamily(family, members)
    return {
      name: `${group.name}_${family}`,
      type: `type ipv${family}_addr${group.hasPorts ? ' . inet_service' : ''}`,
      elements:
        more.length > 0
          ? [...new Set([...group.elements(family), ...more])]
          : group.elements(family),
    }
  })
  const part = { sets, chains: [] }
  if (otherAddresses.length === 0) groupSetsCache.set(group.version, part)
  return part
}

function buildSourceCheckChains(layout: PolicyRuleInputs): NftTableChain[] {
  const { bridge, uplink, pools } = layout
  const otherAddresses = mapSecondaryAddressesToPrimary(layout).map(({ gateway }) => gateway)
  const notUplink =
    uplink !== '' && isInterfaceNameUsableInRules(uplink) ? `iifname != "${uplink}" ` : ''
  return [
    {
      name: 'from_bridge',
      rules: [
        `${nftMatchForNdpAndMld} accept`,
        // Accept the host's own multicast, which loops back as if it came from the bridge.
        'meta pkttype != host fib saddr type local accept',
        'drop',
      ],
    },
    {
      name: 'from_any_bridge',
      rules: [
        `iifname "${bridge}" goto from_bridge`,
        // Reverse path check: drop a packet with a container source address if it arrives on a bridge that does not
        // lead back to the address. Replies are exempt, because a container on two networks may receive a request on
        // one network and reply on the other.
        ...pools.map(
          ({ family, text }) =>
            `${notUplink}${nftKeywordByFamily[family]} saddr ${text} ct direction original fib saddr . iif oif missing drop`,
        ),
      ],
    },
    {
      name: 'prerouting',
      // Run right after conntrack, so that our packet mark is cleared before other programs' rules can see it.
      base: 'type filter hook prerouting priority -199',
      rules: [
        `meta mark & ${verifiedSourceFwmark} != 0 iifname "${bridge}" meta mark set meta mark & ${~verifiedSourceFwmark >>> 0} accept`,
        'meta iifkind "bridge" jump from_any_bridge',
        ...pools.flatMap(({ family, text }) => {
          const from = addressStringsOfFamily(family, otherAddresses).join(', ')
          const ends = `${nftKeywordByFamily[family]} saddr { ${from} } ${nftKeywordByFamily[family]} daddr ${text}`
          return from === '' ? [] : `${ends} fib saddr . iif oif missing drop`
        }),
      ],
    },
  ]
}

function buildIsolationRules(
  layout: PolicyRuleInputs,
  direction: PolicyDirection,
  shared: SharedNftObjects,
): NftTableObjects {
  const { peer } = addressExprsByDirection[direction]
  const served = poolFamilies(layout)
  const isolated = layout.containers.filter((container) => container[direction].rules)
  const isolatedIn = (family: Family) =>
    isolated.flatMap((container) =>
      addressStringsOfFamily(family, container.addresses).map((text) => ({ container, text })),
    )
  const chainOf = (address: string) => `${direction}_${address.replaceAll(/[.:]/g, '_')}`
  const sets = served.flatMap((family) => [
    {
      name: `${direction}${family}`,
      type: `type ipv${family}_addr : verdict`,
      elements: isolatedIn(family).map(({ text }) => `${text} : jump ${chainOf(text)}`),
    },
    {
      name: isolationSetName(direction, family),
      type: `type ipv${family}_addr; counter`,
      elements: isolatedIn(family).map(({ text }) => text),
    },
  ])
  const chains = served.flatMap((family) => {
    const own = isolatedIn(family)
    const gateways = direction === 'ingress' ? layout.gateways : []
    const [pool = ''] = addressStringsOfFamily(family, layout.pools)
    const scope = { family, peerAddressExpr: peer(family), gateways, shared, pool }
    const otherAddresses = Map.groupBy(
      mapSecondaryAddressesToPrimary(layout),
      ({ node }) => node.text,
    )
    const ownAddressesOf = (text: string) => [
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
          ...ownAddressesOf(text).map((self) => `${peer(family)} ${self} accept`),
        ],
      }),
    )
  })
  return { sets, chains }
}

function buildFilterChains(layout: PolicyRuleInputs, direction: PolicyDirection): NftTableChain[] {
  const { own, header } = addressExprsByDirection[direction]
  const served = poolFamilies(layout)
  const untracked = {
    name: `${direction}_untracked`,
    rules: [
      `${nftMatchForNeighbourDiscovery} accept`,
      ...served.map(
        (family) =>
          `${nftKeywordByFamily[family]} ${header} @${isolationSetName(direction, family)} drop`,
      ),
    ],
  }
  const rules = [
    ...(direction === 'ingress' ? reusedAddressDropRules(layout) : []),
    ...served.map((family) => `${own(family)} vmap @${direction}${family}`),
    ...(direction === 'ingress' ? unleasedAddressDropRules(layout) : []),
    'ct state related accept',
    ...served.map((family) => `${own(family)} @${isolationSetName(direction, family)} drop`),
    `ct state invalid,untracked goto ${untracked.name}`,
  ]
  const toHost =
    direction === 'egress' && layout.mode === 'projects' ? [buildToHostChain(layout)] : []
  return [untracked, { name: `forward_${direction}`, base: beforeMarking, rules }, ...toHost]
}

/** As on an internal network of Docker, a container reaches its gateway, but no other address of its host. */
const buildToHostChain = ({ bridge, pools }: PolicyRuleInputs): NftTableChain => ({
  name: 'egress_to_host',
  base: 'type filter hook input priority 0',
  rules: [
    `iifname != "${bridge}" accept`,
    ...pools.map(({ family, text }) => {
      const ip = nftKeywordByFamily[family]
      return `ct direction original ${ip} daddr != ${text} ${ip} saddr @${isolationSetName('egress', family)} drop`
    }),
  ],
})

/**
 * Builds rules that drop packets to unleased addresses in this host's subnets. Without the rules, a packet would wait
 * for ARP and reach the next container that gets the address. Ranges that are routed through a container are exempt.
 */
function unleasedAddressDropRules({ bridge, subnets, containers }: PolicyRuleInputs): string[] {
  const routed = containers.flatMap(({ routes = [] }) => routes)
  return subnets.map((subnet) => {
    const to = `${nftKeywordByFamily[subnet.family]} daddr`
    const parts = routed.filter((each) => each.length > subnet.length && contains(subnet, each))
    const exemptions = [
      `@leased${subnet.family}`,
      ...outermostPrefixes(parts).map(({ text }) => text),
    ]
    const unless = exemptions.map((each) => `${to} != ${each}`).join(' ')
    return `oifname "${bridge}" meta pkttype host ${to} ${subnet.text} ${unless} drop`
  })
}

/**
 * Returns rules that cut a local container off from other hosts just after it gets a reused address. Other hosts may
 * still mistake the container for the address's previous holder.
 *
 * In `projects` mode, only remote addresses in the container pool are blocked. In Kubernetes mode, all remote
 * addresses are blocked, because Pods can also be reached through host ports.
 */
function reusedAddressDropRules({ mode, bridge, pools, containers }: PolicyRuleInputs): string[] {
  const blockedAddresses = containers.flatMap(({ isBlockedAfterReuse, addresses }) =>
    isBlockedAfterReuse ? addresses : [],
  )
  return pools.flatMap(({ family, text: pool }) => {
    const texts = addressStringsOfFamily(family, blockedAddresses)
    const drop = (own: string, link: string, peer: string): string => {
      const inPool = mode === 'projects' ? ` ${nftKeywordByFamily[family]} ${peer} ${pool}` : ''
      return `${nftKeywordByFamily[family]} ${own} { ${texts.join(', ')} } ${link} != "${bridge}"${inPool} drop`
    }
    return texts.length > 0
      ? [drop('saddr', 'oifname', 'daddr'), drop('daddr', 'iifname', 'saddr')]
      : []
  })
}

/**
 * Builds SNAT rules for containers that are also on a second network. When a container sends to the cluster from its
 * second address, the rules change the source to its starling address. Without the rules, the packet would be
 * masqueraded, and the receiver's policy would reject it.
 */
function secondaryAddressSnat({ containers, remoteSubnets }: PolicyRuleInputs): NftTableObjects {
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
        `${nftKeywordByFamily[v]} daddr @remote${v} snat ${nftKeywordByFamily[v]} to ${nftKeywordByFamily[v]} saddr map @sides${v}`,
    ),
  }
  return {
    sets: [...sets, ...buildNftPrefixSets({ remote: remoteSubnets })],
    chains: remoteSubnets.length > 0 ? [chain] : [],
  }
}
