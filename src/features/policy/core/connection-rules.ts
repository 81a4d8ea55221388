/**
 * Writes the rules that decide which connections pass. They read a connection's ends from conntrack, which has them
 * after DNAT and alike for both directions. So every packet is judged, and a withdrawn permission ends its connections.
 */

import type { Family } from '../../../core/ip/address.ts'
import { contains, outermost } from '../../../core/ip/prefix.ts'
import { inBlocks } from '../../../core/kernel/tables/parts.ts'
import {
  families,
  ip,
  isNameable,
  prefixSets,
  type TableChain,
  type TableContents,
  type TableObjects,
} from '../../../core/kernel/tables/table.ts'
import { admittingRules, client, gatewaySet, hostSet, server } from './admitting-rules.ts'
import { framesOf, leasedSets, portRulesOf } from './frame-rules.ts'
import type { NodeGateway } from './gateways.ts'
import type { Group } from './groups.ts'
import {
  type Container,
  checked,
  type Layout,
  linkControl,
  neighbourDiscovery,
  sidesOf,
  textsIn,
} from './layout.ts'
import { SharedObjects } from './shared-objects.ts'

export const directions = ['ingress', 'egress'] as const
export type DirectionName = (typeof directions)[number]

const ends = {
  ingress: { own: server, peer: client, header: 'daddr' },
  egress: { own: client, peer: server, header: 'saddr' },
} as const

/** Each element counts the packets that were dropped for its address. */
export const isolatedSet = (direction: DirectionName, v: Family): string =>
  `${direction}_isolated${v}`

export function contentsOf(given: Layout): TableContents {
  // The chains that all packets pass name only these.
  const unusual = given.containers.filter(
    ({ side, routes, isHeld }) => side.addresses.length > 0 || routes?.length || isHeld,
  )
  const sides = sidesOf({ ...given, containers: unusual })
  const layout = {
    ...given,
    containers: unusual,
    gateways: sides.length > 0 ? [...given.gateways, ...sides] : given.gateways,
  }
  const served = servedIn(layout)
  const isIsolated = (direction: DirectionName) =>
    direction === 'ingress' || given.containers.some(({ egress }) => egress.rules)
  const filters = directions.filter(isIsolated).flatMap((direction) => filter(layout, direction))
  const translation = sideTranslation(layout)
  const gateways = layout.gateways.map(({ gateway }) => gateway)
  const addressSets = served.flatMap((v) => [
    {
      name: gatewaySet(v),
      type: `type ipv${v}_addr`,
      elements: [...new Set(textsIn(v, gateways))],
    },
    { name: hostSet(v), type: `type ipv${v}_addr`, elements: textsIn(v, layout.hostAddresses) },
  ])
  const common = { ...layout, containers: [], groups: [], remote: [] }
  // Pods share large policies, and are all classified again at each change.
  const blocks =
    layout.mode === 'projects'
      ? blocksOfContainers(given.containers, common)
      : [containerParts(given.containers, common)]
  const groups = layout.groups.map((group) => groupPart(group, served, sides))
  return {
    sets: [...addressSets, ...containerParts([], common).packets.sets, ...translation.sets],
    chains: [...sourceCheck(layout), ...filters, ...translation.chains],
    parts: [...groups, ...blocks.map(({ packets }) => packets)],
    frames: { ...framesOf(layout), parts: blocks.map(({ frames }) => frames) },
    marker: /goto from_bridge$/m,
    bridge: layout.bridge,
  }
}

const servedIn = ({ pools }: Layout): Family[] =>
  families.filter((v) => pools.some(({ family }) => family === v))

/** Containers that share a port must be in one block, because they have elements in common. */
const blocksOfContainers = inBlocks(
  ({ port, addresses }: Container) => port?.name ?? addresses[0]?.text ?? '',
  containerParts,
)

function containerParts(
  containers: readonly Container[],
  common: Layout,
  block?: number,
): Record<'packets' | 'frames', TableObjects> {
  const layout = { ...common, containers }
  const suffix = block === undefined ? '' : `${block}`
  const shared = new SharedObjects(suffix)
  const all = directions.map((direction) => isolationOf(layout, direction, shared))
  return {
    packets: {
      sets: [...leasedSets(layout), ...[shared, ...all].flatMap(({ sets }) => sets)],
      chains: [shared, ...all].flatMap(({ chains }) => chains),
    },
    frames: portRulesOf(layout, suffix),
  }
}

/** By the version of a group. */
const groupParts = new WeakMap<object, TableObjects>()

function groupPart(
  group: Group,
  served: readonly Family[],
  sides: readonly NodeGateway[],
): TableObjects {
  const known = sides.length === 0 && groupParts.get(group.version)
  if (known) return known
  const members = sides.flatMap(({ gateway, node }) => (group.has(node.text) ? gateway : []))
  const sets = served.map((v) => {
    const more = textsIn(v, members)
    return {
      name: `${group.name}_${v}`,
      type: `type ipv${v}_addr${group.hasPorts ? ' . inet_service' : ''}`,
      elements: more.length > 0 ? [...new Set([...group.elements(v), ...more])] : group.elements(v),
    }
  })
  const part = { sets, chains: [] }
  if (sides.length === 0) groupParts.set(group.version, part)
  return part
}

function sourceCheck(layout: Layout): TableChain[] {
  const { bridge, uplink, pools } = layout
  const sides = sidesOf(layout).map(({ gateway }) => gateway)
  const notUplink = uplink !== '' && isNameable(uplink) ? ` iifname != "${uplink}"` : ''
  return [
    {
      name: 'from_bridge',
      rules: [
        `meta mark & ${checked} != 0 meta mark set meta mark & ${~checked >>> 0} accept`,
        `${linkControl} accept`,
        // The host receives its own multicast as if it came from the bridge.
        'meta pkttype != host fib saddr type local accept',
        'drop',
      ],
    },
    {
      name: 'prerouting',
      // Right after conntrack, so that no other program's rule for marks sees ours.
      base: 'type filter hook prerouting priority -199',
      rules: [
        `iifname "${bridge}" goto from_bridge`,
        // A container on two networks may answer through the other one, so only new connections are checked.
        ...pools.map(
          ({ family, text }) =>
            `meta iifkind "bridge"${notUplink} ${ip[family]} saddr ${text} ct direction original fib saddr . iif oif missing drop`,
        ),
        ...pools.flatMap(({ family, text }) => {
          const from = textsIn(family, sides).join(', ')
          const ends = `${ip[family]} saddr { ${from} } ${ip[family]} daddr ${text}`
          return from === '' ? [] : `${ends} fib saddr . iif oif missing drop`
        }),
      ],
    },
  ]
}

function isolationOf(
  layout: Layout,
  direction: DirectionName,
  shared: SharedObjects,
): TableObjects {
  const { peer } = ends[direction]
  const served = servedIn(layout)
  const isolated = layout.containers.filter((container) => container[direction].rules)
  const isolatedIn = (v: Family) =>
    isolated.flatMap((container) =>
      textsIn(v, container.addresses).map((text) => ({ container, text })),
    )
  const chainOf = (address: string) => `${direction}_${address.replaceAll(/[.:]/g, '_')}`
  const sets = served.flatMap((v) => [
    {
      name: `${direction}${v}`,
      type: `type ipv${v}_addr : verdict`,
      elements: isolatedIn(v).map(({ text }) => `${text} : jump ${chainOf(text)}`),
    },
    {
      name: isolatedSet(direction, v),
      type: `type ipv${v}_addr; counter`,
      elements: isolatedIn(v).map(({ text }) => text),
    },
  ])
  const chains = served.flatMap((v) => {
    const own = isolatedIn(v)
    const gateways = direction === 'ingress' ? layout.gateways : []
    const [pool = ''] = textsIn(v, layout.pools)
    const scope = { v, peer: peer(v), gateways, shared, pool }
    const sides = Map.groupBy(sidesOf(layout), ({ node }) => node.text)
    const selvesOf = (text: string) => [
      text,
      ...(sides.get(text) ?? []).map(({ gateway }) => gateway.text),
    ]
    const admitting = admittingRules(
      own.map(({ container }) => container[direction].rules ?? []),
      scope,
    )
    // A container may call itself through a Service.
    return own.map(
      ({ text }, at): TableChain => ({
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

function filter(layout: Layout, direction: DirectionName): TableChain[] {
  const { own, header } = ends[direction]
  const served = servedIn(layout)
  const untracked = {
    name: `${direction}_untracked`,
    rules: [
      `${neighbourDiscovery} accept`,
      ...served.map((v) => `${ip[v]} ${header} @${isolatedSet(direction, v)} drop`),
    ],
  }
  const rules = [
    ...(direction === 'ingress' ? heldDrops(layout) : []),
    ...served.map((v) => `${own(v)} vmap @${direction}${v}`),
    ...(direction === 'ingress' ? unleasedDrops(layout) : []),
    'ct state related accept',
    ...served.map((v) => `${own(v)} @${isolatedSet(direction, v)} drop`),
    `ct state invalid,untracked goto ${untracked.name}`,
  ]
  const base = 'type filter hook forward priority filter'
  return [untracked, { name: direction, base, rules }]
}

/**
 * Such a packet would wait for ARP, and reach whichever container gets the address meanwhile. A part of the subnet that
 * a container routes has that container as its next hop.
 */
function unleasedDrops({ bridge, subnets, containers }: Layout): string[] {
  const routed = containers.flatMap(({ routes = [] }) => routes)
  return subnets.map((subnet) => {
    const to = `${ip[subnet.family]} daddr`
    const parts = routed.filter((each) => each.length > subnet.length && contains(subnet, each))
    const spared = [`@leased${subnet.family}`, ...outermost(parts).map(({ text }) => text)]
    const unless = spared.map((each) => `${to} != ${each}`).join(' ')
    return `oifname "${bridge}" meta pkttype host ${to} ${subnet.text} ${unless} drop`
  })
}

/** A Pod must also not get to another node's Pods through a host port, which a project opens to everybody anyway. */
function heldDrops({ mode, bridge, pools, containers }: Layout): string[] {
  const held = containers.flatMap(({ isHeld, addresses }) => (isHeld ? addresses : []))
  return pools.flatMap(({ family, text: pool }) => {
    const texts = textsIn(family, held)
    const drop = (own: string, link: string, peer: string): string => {
      const inPool = mode === 'projects' ? ` ${ip[family]} ${peer} ${pool}` : ''
      return `${ip[family]} ${own} { ${texts.join(', ')} } ${link} != "${bridge}"${inPool} drop`
    }
    return texts.length > 0
      ? [drop('saddr', 'oifname', 'daddr'), drop('daddr', 'iifname', 'saddr')]
      : []
  })
}

/**
 * A container whose default route is on another network would reach other hosts with this host's address, which they
 * do not admit. It gets its own.
 */
function sideTranslation({ containers, remote }: Layout): TableObjects {
  const sets = families.map((v) => {
    const pairs = containers.flatMap(({ side, addresses }) => {
      const own = addresses.find(({ family }) => family === v)
      return own ? textsIn(v, side.addresses).map((text) => [text, own.text] as const) : []
    })
    const elements = [...new Map(pairs)].map((pair) => pair.join(' : '))
    return { name: `sides${v}`, type: `type ipv${v}_addr : ipv${v}_addr`, elements }
  })
  const chain = {
    name: 'postrouting',
    base: 'type nat hook postrouting priority 95',
    rules: families.map(
      (v) => `${ip[v]} daddr @remote${v} snat ${ip[v]} to ${ip[v]} saddr map @sides${v}`,
    ),
  }
  return { sets: [...sets, ...prefixSets({ remote })], chains: remote.length > 0 ? [chain] : [] }
}
