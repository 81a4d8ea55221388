/**
 * The nftables table that classifies forwarded packets. It drops those that must not pass, and marks those that
 * starling's rules in other programs' chains accept.
 */

import { address, type Family } from '../../ip/address.ts'
import { entryAddressOf, hostBitsOf, type Pool } from '../../ip/pool.ts'
import type { Prefix } from '../../ip/prefix.ts'
import { isStarlingBridgeName } from '../../text/device-names.ts'
import { fnv1aWithFinalizer } from '../../text/fnv1a.ts'
import type { DesiredForwardRules } from '../resources.ts'
import {
  connectionMarkChains,
  type ForwardMark,
  type MarkCarrier,
  nftMatchForMark,
  packetMarkChains,
} from './forward-marks.ts'
import {
  buildNftPrefixSets,
  families,
  type NftTableChain,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from './table.ts'

/** The sets in which the table records, for an hour, whom it has kept from the containers and for whom it has not routed. */
const refusalSets = ['refused', 'unrouted'] as const

export type RefusalSet = (typeof refusalSets)[number]

/**
 * firewalld's policies cannot match marks, so it sees these sources in place of the `early` mark. Nobody can forge
 * them, because the kernel routes no packet that comes from a multicast address.
 */
export const firewalldStandIns = { 4: '224.0.0.83', 6: 'ff00::83' } as const

export interface ForwardTableState extends DesiredForwardRules {
  /** Undefined if the bridge need not be kept apart from Docker's other networks. */
  readonly docker: DockerNetworkSeparation | undefined
  readonly firewalld: FirewalldLimits | undefined
  /** The bridges of the runtimes' other networks, through which a container on two networks may call the cluster. */
  readonly runtimeBridges: readonly string[]
  /** The families in which the host routes only for the cluster, the listed machines and its own guests. */
  readonly closedFamilies: readonly Family[]
  /** The MAC addresses of the uplinks that are bridges. */
  readonly uplinkMacs: readonly string[]
  /**
   * A connection is judged once, unless another program uses its mark. If one needs our byte of the packet's mark too,
   * there is no carrier, and the rules in other chains name the addresses.
   */
  readonly markCarrier: MarkCarrier | undefined
}

/**
 * Docker's own isolation cannot keep its networks apart from ours, because Docker 29 leaves it out for a network that
 * takes routed packets.
 */
export interface DockerNetworkSeparation {
  /** The host's other interfaces. Naming those also covers a network that is created while no agent runs. */
  readonly otherLinks: readonly string[]
  /** The uplinks on which Docker has a network too. Docker's isolation must not keep our containers from them. */
  readonly sharedUplinks: readonly string[]
}

export interface FirewalldLimits {
  /** True if firewalld has the policy that accepts `firewalldStandIns`. */
  readonly acceptsStandIns: boolean
  /**
   * True if a policy that is not the operator's lets anybody reach the bridge. Otherwise firewalld needs help only
   * with service addresses, because it accepts every connection that DNAT has redirected.
   */
  readonly admitsAnybody: boolean
  /** The machines that the operator's zones and policies admit. */
  readonly admitted: readonly AdmittedSources[]
  /** The machines that the operator's rules in iptables may admit. Those rules decide. */
  readonly leftToIptables: readonly AdmittedSources[]
}

/** Machines that the operator lets reach the containers. Without `link`, they may arrive on any interface. */
export interface AdmittedSources {
  readonly link?: string | undefined
  readonly from: Prefix
}

export const forwardTable: NftTableDefinition<ForwardTableState> = {
  name: 'forward',
  suffix: '-forward',
  part: 'opening',
  contents: buildForwardTable,
}

function buildForwardTable(state: ForwardTableState): NftTableContents {
  const { cluster, remoteSubnets, subnets, announced, poolRanges, allowFrom = [] } = state
  const sets = buildNftPrefixSets({
    cluster,
    own: subnets,
    announced,
    pool: poolRanges,
    listed: allowFrom,
    remote: limitsStrangers(state) ? remoteSubnets : [],
  })
  const judging = [
    ...dockerChains(state),
    ...strangerChains(state),
    ...routerChains(state),
    inboundChain(state),
    outboundChain(state),
    judgeChain(state),
  ]
  const premises = [...sets.map(({ elements }) => elements), ...judging.map(({ rules }) => rules)]
  const digest =
    state.markCarrier === 'connection' ? fnv1aWithFinalizer(premises.join('\n')) : undefined
  const { marking, bases } =
    digest === undefined ? packetMarkChains(usedPacketMarks(state)) : connectionMarkChains(digest)
  return {
    sets: [...sets, ...(limitsStrangers(state) ? buildRefusalSets() : [])],
    chains: [...marking, ...judging, ...bases, ...firewalldChains(state), ...entryChains(state)],
    marker: / goto inbound$/m,
    bridge: state.bridge,
    ...(digest !== undefined && { digest }),
  }
}

function usedPacketMarks({ markCarrier, firewalld }: ForwardTableState): ForwardMark[] {
  if (markCarrier) return ['early', 'late']
  return firewalld?.acceptsStandIns ? ['early'] : []
}

const buildRefusalSets = (): NftTableContents['sets'] =>
  families.flatMap((v) =>
    refusalSets.map((name) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr; size 256; flags dynamic, timeout; timeout 1h`,
      elements: [],
    })),
  )

/** The drop has a rule of its own, because a rule ends at a set that is full. */
const recordAndDrop = (set: RefusalSet): string[] => [
  ...families.map((v) => `update @${set}${v} { ${nftKeywordByFamily[v]} saddr }`),
  'counter drop',
]

const limitsStrangers = ({ allowFrom, firewalld }: ForwardTableState): boolean =>
  allowFrom !== undefined || firewalld !== undefined

/** A packet that returns from this chain has no mark. A mark must be right for both directions of its connection. */
function judgeChain(state: ForwardTableState): NftTableChain {
  const { relay, announced, allowFrom = [], closedFamilies } = state
  return {
    name: 'judge',
    rules: [
      ...containerMatches(state, 'daddr').map((match) => `${match} goto inbound`),
      ...containerMatches(state, 'saddr').map((match) => `${match} goto outbound`),
      ...(relay ? [`iifname "${relay}" oifname "${relay}" goto early`] : []),
      ...perFamilyOf(announced, (ip, v) => [
        `${ip} daddr @announced${v} ${ip} saddr @cluster${v} goto late`,
        `${ip} saddr @announced${v} ${ip} daddr @cluster${v} goto late`,
      ]),
      ...perFamilyOf(
        allowFrom,
        (ip, v) =>
          `${ip} daddr @listed${v} ct direction reply ct reply ${ip} saddr @remote${v} goto early`,
      ),
      ...(limitsStrangers(state)
        ? perPool(state, (ip, v) => `${ip} daddr @remote${v} goto transit`)
        : []),
      ...closedFamilies.map((v) => `meta nfproto ipv${v} goto unrelated`),
    ],
  }
}

/** Handles packets to this host's containers. A packet that reaches the end is left to the operator's rules. */
function inboundChain(state: ForwardTableState): NftTableChain {
  const { docker, announced, allowFrom } = state
  return {
    name: 'inbound',
    rules: [
      ...containerMatches(state, 'saddr').map((match) => `${match} goto early`),
      ...(docker
        ? [`meta iifkind "bridge" iifname != ${linkSet(docker.otherLinks)} goto from-docker`]
        : []),
      ...perPool(state, (ip, v) => `ct direction reply ${ip} saddr @cluster${v} goto early`),
      'ct direction reply return',
      ...unwantedEntryMatches(state, 'saddr').map((match) => `${match} drop`),
      ...perPool(state, (ip, v) => `${ip} saddr @cluster${v} goto early`),
      ...perFamilyOf(announced, (ip, v) => `${ip} saddr @announced${v} goto early`),
      'ct state related return',
      ...perFamilyOf(allowFrom ?? [], (ip, v) => `${matchListed(ip, v)} goto early`),
      ...perPool(state, (ip, v) => `${matchPublished(ip, v)} return`),
      ...(limitsStrangers(state) ? ['goto stranger'] : []),
    ],
  }
}

function outboundChain(state: ForwardTableState): NftTableChain {
  const { docker, announced, allowFrom = [] } = state
  const replies = (prefixes: readonly Prefix[], set: string) =>
    perFamilyOf(prefixes, (ip, v) => `ct direction reply ${ip} daddr @${set}${v} goto early`)
  return {
    name: 'outbound',
    rules: [
      ...(docker
        ? [`meta oifkind "bridge" oifname != ${linkSet(docker.otherLinks)} goto to-docker`]
        : []),
      ...forgedSourceRules(state),
      ...unwantedEntryMatches(state, 'daddr').map((match) => `${match} return`),
      ...perPool(state, (ip, v) => `${ip} daddr @cluster${v} goto early`),
      ...replies(announced, 'announced'),
      ...replies(allowFrom, 'listed'),
    ],
  }
}

/** Other hosts admit containers by their addresses, so even a host that isolates nothing must not lend those. */
const forgedSourceRules = (state: ForwardTableState): string[] =>
  perPool(state, (ip, v) =>
    state.allowFrom ? `${ip} saddr @remote${v} fib saddr . iif oif missing drop` : [],
  )

/** Matches the last address of another host's subnet, with which its listed machines arrive, if this host lists nobody. */
const unwantedEntryMatches = (state: ForwardTableState, end: 'saddr' | 'daddr'): string[] =>
  perPool(state, (ip, v, pool) => {
    const mask = address(v, hostBitsOf(pool)).text
    const listsNobody = state.allowFrom?.every(({ family }) => family !== v)
    return listsNobody ? `${ip} ${end} & ${mask} == ${mask} ${ip} ${end} @remote${v}` : []
  })

function dockerChains(state: ForwardTableState): NftTableChain[] {
  if (!state.docker) return []
  return [
    { name: 'to-docker', rules: ['ct status dnat return', 'drop'] },
    {
      name: 'from-docker',
      rules: [
        'ct status dnat ct direction reply return',
        ...fromRuntimeBridges(state, 'ct status dnat return'),
        'drop',
      ],
    },
  ]
}

/** `transit` handles packets to the containers of other hosts, which a tunnel would send with this host's address. */
function strangerChains(state: ForwardTableState): NftTableChain[] {
  if (!limitsStrangers(state)) return []
  const { allowFrom } = state
  const firewalld = allowFrom ? undefined : state.firewalld
  const unlessRedirected = 'ct status & dnat == 0 return'
  const stranger = [
    // On the operator's own bridge, containers have neighbours.
    'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } return',
    ...fromRuntimeBridges(state, 'ct status dnat return'),
    ...(firewalld?.admitsAnybody === false ? [unlessRedirected] : []),
    ...(firewalld ? [...firewalld.admitted, ...firewalld.leftToIptables] : []).map(
      ({ link, from }) =>
        `${link ? `iifname "${link}" ` : ''}${nftKeywordByFamily[from.family]} saddr ${from.text} return`,
    ),
    ...recordAndDrop('refused'),
  ]
  const transit = [
    ...(firewalld ? [unlessRedirected] : []),
    ...forgedSourceRules(state).flatMap((rule) => fromRuntimeBridges(state, rule)),
    ...passingThrough(state),
    'ct direction reply return',
    'ct state related return',
    // The first two addresses of a subnet belong to its host, which is not a container.
    ...perPool(state, (ip, v, pool) =>
      allowFrom?.length
        ? `${matchListed(ip, v)} ${ip} daddr & ${address(v, hostBitsOf(pool) - 1n).text} != ${address(v, 0n).text} goto early`
        : [],
    ),
    'goto stranger',
  ]
  return [
    { name: 'stranger', rules: stranger },
    { name: 'transit', rules: transit },
  ]
}

/** Returns from a chain for the callers that reach other hosts' containers whether or not they are listed. */
const passingThrough = (state: ForwardTableState): string[] => [
  ...fromRuntimeBridges(state, 'return'),
  ...perPool(state, (ip, v) => [
    `${ip} saddr @cluster${v} return`,
    `${ip} saddr @announced${v} return`,
    `${matchPublished(ip, v)} return`,
  ]),
]

/** The programs that run guests behind bridges would have switched forwarding on themselves, so those keep it. */
function routerChains({ closedFamilies, uplinks, uplinkMacs }: ForwardTableState): NftTableChain[] {
  if (closedFamilies.length === 0) return []
  const rules = [
    'ct direction reply return',
    'ct state related return',
    'ct status dnat return',
    // The bridge of another agent on this host.
    'meta oifkind "bridge" oifname "starling*" return',
    ...uplinks.map((link) => `iifname "${link}" oifname != "${link}" goto unrouted`),
    // On an uplink that is a bridge, only the frame's destination tells a routed packet from a bridged one.
    ...uplinkMacs.map((mac) => `ether daddr ${mac} goto unrouted`),
    'meta iifkind "bridge" return',
    'goto unrouted',
  ]
  return [
    { name: 'unrouted', rules: recordAndDrop('unrouted') },
    { name: 'unrelated', rules },
  ]
}

/** Surrounds firewalld's chain, whose priority is 10. firewalld accepts a connection's later packets by itself. */
function firewalldChains(state: ForwardTableState): NftTableChain[] {
  if (!state.firewalld?.acceptsStandIns) return []
  return [
    {
      name: 'before-firewalld',
      base: 'type filter hook forward priority 9',
      rules: perPool(
        state,
        (ip, v) =>
          `ct state new ${nftMatchForMark('early')} ${ip} saddr set ${firewalldStandIns[v]}`,
      ),
    },
    {
      name: 'after-firewalld',
      base: 'type filter hook forward priority 11',
      rules: perPool(
        state,
        (ip, v) => `${ip} saddr ${firewalldStandIns[v]} ${ip} saddr set ct original ${ip} saddr`,
      ),
    },
  ]
}

/** Translates a listed machine's source, so that replies return through this host on any kind of path. */
function entryChains(state: ForwardTableState): NftTableChain[] {
  const { allowFrom = [], activeSubnets } = state
  if (allowFrom.length === 0) return []
  return [
    {
      name: 'enter',
      rules: [
        'iif 0 return',
        ...containerMatches(state, 'saddr').map((match) => `${match} return`),
        ...containerMatches(state, 'daddr').map((match) => `${match} return`),
        ...passingThrough(state),
        ...activeSubnets
          .map(entryAddressOf)
          .map(
            ({ family, text }) =>
              `meta nfproto ipv${family} snat ${nftKeywordByFamily[family]} to ${text}`,
          ),
        'drop',
      ],
    },
    {
      name: 'postrouting',
      // Run before the operator's masquerading, which would lend the machine this host's address and rights.
      base: 'type nat hook postrouting priority 93',
      rules: perFamilyOf(
        allowFrom,
        (ip, v) => `${ip} saddr @listed${v} ${ip} daddr @remote${v} goto enter`,
      ),
    },
  ]
}

/** Matches packets from or to this host's containers. The operator's own bridge may also carry other machines. */
function containerMatches(state: ForwardTableState, end: 'saddr' | 'daddr'): string[] {
  const { bridge } = state
  const link = bridge && `${end === 'saddr' ? 'iifname' : 'oifname'} "${bridge}"`
  if (isStarlingBridgeName(bridge)) return [link]
  return perPool(state, (ip, v) => `${link} ${ip} ${end} @own${v}`.trim())
}

/** The reverse path check keeps a machine on the LAN from posing as one on the VPN. */
const matchListed = (ip: string, v: Family): string =>
  `${ip} saddr @listed${v} fib saddr . iif oif exists`

/** Matches published ports and LAN addresses. Service addresses use DNAT too, but lie in the pool. */
const matchPublished = (ip: string, v: Family): string =>
  `meta nfproto ipv${v} ct status dnat ct original ${ip} daddr != @pool${v}`

const fromRuntimeBridges = ({ runtimeBridges }: ForwardTableState, rest: string): string[] =>
  runtimeBridges.length > 0 ? [`iifname ${linkSet(runtimeBridges)} ${rest}`] : []

const linkSet = (links: readonly string[]): string =>
  `{ ${links.map((link) => `"${link}"`).join(', ')} }`

const perPool = (
  { pools }: ForwardTableState,
  rules: (keyword: string, family: Family, pool: Pool) => string | string[],
): string[] =>
  pools.flatMap((pool) => rules(nftKeywordByFamily[pool.prefix.family], pool.prefix.family, pool))

const perFamilyOf = (
  prefixes: readonly Prefix[],
  rules: (keyword: string, family: Family) => string | string[],
): string[] =>
  [...new Set(prefixes.map(({ family }) => family))].flatMap((v) => rules(nftKeywordByFamily[v], v))
