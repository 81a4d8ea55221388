/**
 * Builds the chain that exempts cluster traffic from FORWARD's DROP policy. It comes last in FORWARD, so the operator's
 * rules still apply.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { ForwardedClusterTraffic } from '../../../core/kernel/resources.ts'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import type { IptablesTable } from '../iptables-variants.ts'
import { formatIptablesRules, prefixesForIptables } from '../packet-match.ts'

export const starlingPassChainName = (name: string): string => `${name.toUpperCase()}-PASS`

export const isStarlingPassChain = (chain: string): boolean => /^STARLING(-\d+)?-PASS$/.test(chain)

export const hasStarlingPassChain = (filter: IptablesTable): boolean =>
  filter.chains.keys().some(isStarlingPassChain)

interface PassChainContext {
  readonly chain: string
  readonly family: Family
  readonly pools: readonly Prefix[]
  /** Docker's bridges, excluding starling's own bridge. */
  readonly dockerBridges: readonly string[]
  /** True if starling's forward table marks the cluster's packets. Otherwise each host needs a rule. */
  readonly hasMarks: boolean
}

/**
 * The rules that exempt cluster traffic from FORWARD's DROP policy, in the format of `iptables-save`. `pass` is the
 * main chain, and `from` and `to` are its helper chains.
 */
export interface PassChainRules {
  readonly pass: readonly string[]
  /** The rules that accept packets from the cluster to the networks that this host announces. */
  readonly from: readonly string[]
  readonly to: readonly string[]
}

export const emptyPassChainRules: PassChainRules = { pass: [], from: [], to: [] }

export function rulesAcceptingClusterTraffic(
  traffic: ForwardedClusterTraffic,
  context: PassChainContext,
): PassChainRules {
  const { bridge, relay } = traffic
  const { chain, family, dockerBridges, hasMarks } = context
  const inFamily = (prefixes: readonly Prefix[]) => prefixesForIptables(prefixes, family)
  const pools = inFamily(context.pools)
  const sources = hasMarks ? pools : inFamily(traffic.cluster)
  const cluster = inFamily(traffic.announced).length > 0 ? sources : []
  const announced = cluster.length > 0 ? inFamily(traffic.announced) : []
  // Without a container bridge, the containers can be behind any interface, so match their traffic by subnet.
  const unbridged = bridge === '' ? inFamily(traffic.subnets) : []
  const pass = [
    ...(['early', 'late'] as const).flatMap((mark) =>
      formatIptablesRules({ mark }, family, 'ACCEPT'),
    ),
    ...rulesFor('to', announced, `${chain}-FROM`),
    ...rulesFor('to', unbridged),
    // Do not accept traffic to Docker's own bridges, even if their subnets lie inside the cluster's address pool.
    // Docker's rules decide what may reach them.
    ...dockerBridges.toSorted().map((link) => `-o ${link} -j RETURN`),
    ...rulesFor('from', announced, `${chain}-TO`),
    ...rulesFor('from', unbridged),
    ...(bridge === ''
      ? []
      : rulesAcceptingBridgeTraffic(bridge, isStarlingBridgeName(bridge) ? undefined : pools)),
    ...(relay ? [`-i ${relay} -o ${relay} -j ACCEPT`] : []),
    // Accept ICMP errors from routers, and connections from remote containers to this host's published ports.
    ...pools.flatMap((pool) =>
      ['-d', '-s'].map(
        (end) => `${end} ${pool.text} -m conntrack --ctstate RELATED,DNAT -j ACCEPT`,
      ),
    ),
  ]
  return { pass, from: rulesFor('from', cluster), to: rulesFor('to', cluster) }
}

/**
 * Returns rules that accept traffic to and from a bridge. If `pools` is given, they match only container addresses.
 * That is needed for an operator's own bridge, which may also carry LAN traffic.
 */
export function rulesAcceptingBridgeTraffic(bridge: string, pools?: readonly Prefix[]): string[] {
  if (!pools) return [`-i ${bridge} -j ACCEPT`, `-o ${bridge} -j ACCEPT`]
  return pools.flatMap((pool) => [
    `-s ${pool.text} -i ${bridge} -j ACCEPT`,
    `-d ${pool.text} -o ${bridge} -j ACCEPT`,
  ])
}

/**
 * Returns the lines for `iptables-restore --noflush` that set `chain` and its two helper chains to the `wanted` rules.
 * A chain that would be empty is removed.
 */
export function commandsToUpdatePassChain(
  filter: IptablesTable,
  chain: string,
  wanted: PassChainRules,
): string[] {
  const chains = [
    { name: chain, rules: wanted.pass },
    { name: `${chain}-FROM`, rules: wanted.from },
    { name: `${chain}-TO`, rules: wanted.to },
  ]
  const outdated = chains.filter(({ name, rules }) =>
    rules.length === 0
      ? filter.chains.has(name)
      : filter.rules.get(name)?.join('\n') !== rules.join('\n'),
  )
  const jump = `-j ${chain}`
  const forward = filter.rules.get('FORWARD') ?? []
  const jumpDeletions = forward.filter((rule) => rule === jump).map(() => `-D FORWARD ${jump}`)
  const jumpAdditions = wanted.pass.length > 0 ? [`-A FORWARD ${jump}`] : []
  // Our jump belongs at the end of FORWARD. Count it as last even if other starling agents' jumps follow it, or two
  // agents would keep competing for the last position.
  const isLast = forward.slice(forward.indexOf(jump)).every((rule) => /-j STARLING\S*$/.test(rule))
  return [
    // This line creates or empties a chain.
    ...outdated.map(({ name }) => `:${name} - [0:0]`),
    ...outdated.flatMap(({ name, rules }) => rules.map((rule) => `-A ${name} ${rule}`)),
    ...(jumpDeletions.length === jumpAdditions.length && isLast
      ? []
      : [...jumpDeletions, ...jumpAdditions]),
    ...outdated.flatMap(({ name, rules }) => (rules.length === 0 ? `-X ${name}` : [])),
  ]
}

const rulesFor = (end: 'from' | 'to', prefixes: readonly Prefix[], target = 'ACCEPT'): string[] =>
  prefixes.flatMap((prefix) => formatIptablesRules({ [end]: [prefix] }, prefix.family, target))
