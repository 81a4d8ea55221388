/** Builds the chain at the end of FORWARD that exempts packets from the policy, but from no rule of the operator. */

import type { Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { OwnTraffic } from '../../../core/kernel/resources.ts'
import { isOwnBridge } from '../../../core/text/device-names.ts'
import type { SavedTable } from '../flavours.ts'

export const passChainOf = (name: string): string => `${name.toUpperCase()}-PASS`

export const isPassChain = (chain: string): boolean => /^STARLING(-\d+)?-PASS$/.test(chain)

export const hasDockerChains = (filter: SavedTable): boolean => filter.chains.has('DOCKER')

/** Docker names each of its bridges in a rule that leads to its chain. */
export const dockerBridgesIn = ({ rules }: SavedTable): string[] =>
  [...rules.values()].flat().flatMap((rule) => /^-o (\S+) -j DOCKER$/.exec(rule)?.[1] ?? [])

interface Surroundings {
  readonly family: Family
  readonly pools: readonly Prefix[]
  /** Without starling's own bridge. */
  readonly dockerBridges: readonly string[]
}

/** Returns the rules for the cluster's packets, as `iptables-save` prints them. */
export function clusterRules(traffic: OwnTraffic, surroundings: Surroundings): string[] {
  const { bridge, relay, subnets, announced } = traffic
  const { family, dockerBridges } = surroundings
  const inFamily = (prefixes: readonly Prefix[]) => prefixes.filter((one) => one.family === family)
  const pools = inFamily(surroundings.pools)
  // Without a bridge, the containers can be behind any interface.
  const routed = inFamily([...announced, ...(bridge === '' ? subnets : [])])
  return [
    ...routed.map((prefix) => `${match('-d', prefix)}-j ACCEPT`),
    // Docker has accepted what may reach its other networks. They can even lie inside the pool.
    ...dockerBridges.toSorted().map((link) => `-o ${link} -j RETURN`),
    ...routed.map((prefix) => `${match('-s', prefix)}-j ACCEPT`),
    ...(bridge === '' ? [] : bridgeRules(bridge, isOwnBridge(bridge) ? undefined : pools)),
    ...(relay ? [`-i ${relay} -o ${relay} -j ACCEPT`] : []),
    // ICMP errors of routers, and ports that this host publishes for containers of other hosts.
    ...pools.flatMap((pool) =>
      ['-d', '-s'].map((end) => `${match(end, pool)}-m conntrack --ctstate RELATED,DNAT -j ACCEPT`),
    ),
  ]
}

/** With `pools`, only containers' packets pass, because an operator's bridge may carry the LAN as well. */
export function bridgeRules(bridge: string, pools?: readonly Prefix[]): string[] {
  if (!pools) return [`-i ${bridge} -j ACCEPT`, `-o ${bridge} -j ACCEPT`]
  return pools.flatMap((pool) => [
    `${match('-s', pool)}-i ${bridge} -j ACCEPT`,
    `${match('-d', pool)}-o ${bridge} -j ACCEPT`,
  ])
}

/** Returns the lines for `iptables-restore --noflush` that give the chain these rules. A chain without rules is removed. */
export function passChanges(filter: SavedTable, chain: string, rules: readonly string[]): string[] {
  const jump = `-j ${chain}`
  const forward = filter.rules.get('FORWARD') ?? []
  const unhook = forward.filter((rule) => rule === jump).map(() => `-D FORWARD ${jump}`)
  if (rules.length === 0)
    return filter.chains.has(chain) ? [...unhook, `-F ${chain}`, `-X ${chain}`] : []
  // Two agents must not compete for the last place.
  const isLast = forward.slice(forward.indexOf(jump)).every((rule) => /-j STARLING\S*$/.test(rule))
  const isFilled = filter.rules.get(chain)?.join('\n') === rules.join('\n')
  if (unhook.length === 1 && isLast && isFilled) return []
  return [
    `:${chain} - [0:0]`,
    ...rules.map((rule) => `-A ${chain} ${rule}`),
    ...unhook,
    `-A FORWARD ${jump}`,
  ]
}

/** `iptables-save` omits a condition that every address meets. */
const match = (option: string, { length, text }: Prefix): string =>
  length === 0 ? '' : `${option} ${text} `
