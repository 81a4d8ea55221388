/**
 * Generates the nftables rules that allow traffic between a container and its permitted peers. For N peers and M
 * ports, the number of rules grows with N + M rather than N * M. Rules that several containers have in common go in
 * shared chains.
 */

import { formatPortRange } from '../../../../core/addresses/label-text.ts'
import { address, type Family } from '../../../../core/ip/address.ts'
import { nftKeywordByFamily } from '../../../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../../../core/step/equal.ts'
import {
  type Interval,
  type IpBlock,
  isSingleAddress,
  mergeIntervals,
  toAddressIntervals,
} from '../allowed/ip-blocks.ts'
import type { AllowRule, PolicyPeer, PolicyPort } from '../allowed/network-policy.ts'
import type { GatewayAndNodeAddress } from './gateways.ts'
import {
  makeNftSetWithHash,
  type NftSetWithHash,
  type SharedNftObjects,
} from './shared-nft-objects.ts'

export const nftExprForClientAddress = (family: Family): string =>
  `ct original ${nftKeywordByFamily[family]} saddr`
export const nftExprForServerAddress = (family: Family): string =>
  `ct reply ${nftKeywordByFamily[family]} saddr`
const serverPort = 'ct reply proto-src'

export interface PolicyToNftContext {
  readonly family: Family
  /** The nftables expression for the address of the peer: the other end of the container's connection. */
  readonly peerAddressExpr: string
  /**
   * Other hosts' addresses on their container bridges. Policy treats a packet from such an address as coming from that
   * host.
   */
  readonly gateways: readonly GatewayAndNodeAddress[]
  readonly shared: SharedNftObjects
  readonly pool: string
}

export const nftSetNameForGateways = (family: Family): string => `gateways${family}`
export const nftSetNameForHostAddresses = (family: Family): string => `host${family}`

/** Takes the policy rules of each container, and returns the nftables rules of each container's chain. */
export function compileAllowRules(
  containers: readonly (readonly AllowRule[])[],
  scope: PolicyToNftContext,
): string[][] {
  const linesByRule = new Map<AllowRule, readonly string[]>()
  const usersByLine = new Map<string, number[]>()
  const hasEntryAddresses = scope.gateways.some(({ listed }) => listed)
  for (const [user, rules] of containers.entries()) {
    for (const rule of hasEntryAddresses ? [...rules, ...joinBlocks(rules)] : rules) {
      const lines = linesByRule.get(rule) ?? compileRule(rule, scope)
      linesByRule.set(rule, lines)
      for (const line of lines) {
        const users = usersByLine.get(line) ?? []
        if (users.at(-1) !== user) users.push(user)
        usersByLine.set(line, users)
      }
    }
  }
  const chains = containers.map((): string[] => [])
  for (const common of Map.groupBy(usersByLine, ([, users]) => users.join()).values()) {
    const lines = common.map(([line]) => line)
    const users = common[0]?.[1] ?? []
    const isShared = lines.length > 1 && users.length > 1
    const own = isShared ? [`jump ${scope.shared.addChain('shared', lines)}`] : lines
    for (const user of users) chains[user]?.push(...own)
  }
  return chains
}

/** Joins the IP blocks that may use the same ports, because only together may they cover all of `allowFrom`. */
function joinBlocks(rules: readonly AllowRule[]): AllowRule[] {
  const blocksOf = ({ peers }: AllowRule) =>
    peers.flatMap((peer) => (peer.kind === 'blocks' ? peer.blocks : []))
  const withBlocks = rules.filter(({ peers }) => peers.some(({ kind }) => kind === 'blocks'))
  return withBlocks.flatMap((rule): AllowRule[] => {
    const hasSamePorts = ({ ports }: AllowRule) => isDeepEqual(ports, rule.ports)
    if (withBlocks.find(hasSamePorts) !== rule) return []
    const all = withBlocks.filter((each) => each.ports === 'all' || hasSamePorts(each))
    return all.length > 1
      ? [{ ...rule, peers: [{ kind: 'blocks', blocks: all.flatMap(blocksOf) }] }]
      : []
  })
}

function compileRule({ peers, ports }: AllowRule, scope: PolicyToNftContext): string[] {
  const accepting = peers
    .flatMap((peer) => peerMatches(peer, scope))
    .map((match) => `${match} accept`.trim())
  if (ports === 'all' || accepting.length === 0) return accepting
  const [only, another] = accepting
  const then = another ? `jump ${scope.shared.addChain('peers', accepting)}` : only
  return portMatches(ports, scope).map((match) => `${match} ${then}`)
}

function peerMatches(peer: PolicyPeer, scope: PolicyToNftContext): string[] {
  if (peer.kind === 'group') return [`${scope.peerAddressExpr} @${peer.group.name}_${scope.family}`]
  if (peer.kind === 'blocks') return blockMatches(peer.blocks, scope)
  if (peer.kind === 'anyone') return ['']
  // Match connections to published ports: DNAT connections that were originally addressed to this host, or to an
  // address outside the container pool. The address test excludes services, which also use DNAT but have addresses
  // inside the pool.
  const dnatDestinationMatch = `ct status dnat ct original ${nftKeywordByFamily[scope.family]} daddr`
  return [
    `${dnatDestinationMatch} != ${scope.pool}`,
    `${dnatDestinationMatch} @${nftSetNameForHostAddresses(scope.family)}`,
  ]
}

function blockMatches(
  blocks: readonly IpBlock[],
  { family, peerAddressExpr, gateways, shared }: PolicyToNftContext,
): string[] {
  const networks = parseIpBlocks(blocks, family)
  const { contents } = networks
  const [first, second] = contents.elements
  if (!first) return []
  const inside = `${peerAddressExpr} ${second ? `@${shared.addSet('networks', contents)}` : first}`
  const { admitted, hasMismatch } = evaluateGateways(networks, gateways)
  if (!hasMismatch) return [inside]
  const set = admitted.elements.length > 0 && shared.addSet('hosts', admitted)
  return [
    `${inside} ${peerAddressExpr} != @${nftSetNameForGateways(family)}`,
    ...(set ? [`${peerAddressExpr} @${set}`] : []),
  ]
}

interface ParsedIpBlocks {
  readonly family: Family
  readonly intervals: readonly Interval<bigint>[]
  /** The addresses that the policy names individually, as /32 or /128 blocks. */
  readonly singleAddresses: ReadonlySet<bigint>
  readonly contents: NftSetWithHash
  evaluation?: GatewayEvaluation
}

interface GatewayEvaluation {
  readonly gateways: readonly GatewayAndNodeAddress[]
  readonly admitted: NftSetWithHash
  /**
   * True if bridge addresses need a rule of their own. A host's bridge address must get the same verdict as its main
   * address, so the rule is needed when the policy's IP blocks contain only one of the two addresses.
   */
  readonly hasMismatch: boolean
}

/**
 * Caches each policy's parsed IP blocks. They seldom change, but are needed whenever a Pod change regenerates the
 * rules.
 */
const parsedBlocksCache = {
  4: new WeakMap<object, ParsedIpBlocks>(),
  6: new WeakMap<object, ParsedIpBlocks>(),
}

function parseIpBlocks(blocks: readonly IpBlock[], family: Family): ParsedIpBlocks {
  const known = parsedBlocksCache[family].get(blocks)
  if (known) return known
  const intervals = toAddressIntervals(blocks, family)
  const elements = intervals.map(({ first, last }) =>
    [...new Set([first, last])].map((value) => address(family, value).text).join('-'),
  )
  const singles = blocks.filter((block) => block.prefix.family === family && isSingleAddress(block))
  const networks = {
    family,
    intervals,
    singleAddresses: new Set(singles.map(({ prefix }) => prefix.first)),
    contents: makeNftSetWithHash(`type ipv${family}_addr; flags interval`, elements),
  }
  parsedBlocksCache[family].set(blocks, networks)
  return networks
}

function evaluateGateways(
  networks: ParsedIpBlocks,
  gateways: readonly GatewayAndNodeAddress[],
): GatewayEvaluation {
  if (networks.evaluation?.gateways === gateways) return networks.evaluation
  const { family, intervals, singleAddresses } = networks
  const admitted: string[] = []
  let hasMismatch = false
  for (const { gateway, node, listed } of gateways) {
    if (gateway.family !== family) continue
    const isCovered =
      listed?.every(({ first, last }) => isWithin(intervals, first, last)) ??
      isWithin(intervals, node.value)
    const isAdmitted = isCovered || singleAddresses.has(gateway.value)
    if (isAdmitted) admitted.push(gateway.text)
    hasMismatch ||= isAdmitted !== isWithin(intervals, gateway.value)
  }
  const contents = makeNftSetWithHash(`type ipv${family}_addr`, hasMismatch ? admitted : [])
  networks.evaluation = { gateways, admitted: contents, hasMismatch }
  return networks.evaluation
}

/** True if one interval has all values from `value` to `last`. */
function isWithin(intervals: readonly Interval<bigint>[], value: bigint, last = value): boolean {
  let low = 0
  let high = intervals.length
  while (low < high) {
    const middle = (low + high) >> 1
    if ((intervals[middle]?.last ?? 0n) < value) low = middle + 1
    else high = middle
  }
  const found = intervals[low]
  return found !== undefined && found.first <= value && last <= found.last
}

/**
 * Returns the nft expressions that match `ports`. Port lists go into named sets, because nft prints an anonymous port
 * set in a form that it cannot read back.
 */
function portMatches(
  ports: readonly PolicyPort[],
  { family, shared }: PolicyToNftContext,
): string[] {
  const ranges = ports.filter((port) => port.kind === 'range')
  const numbered = [...Map.groupBy(ranges, ({ protocol }) => protocol)].map(([protocol, all]) => {
    const texts = mergeIntervals(all).map(formatPortRange)
    const set =
      texts.length > 1 &&
      shared.addSet('ports', makeNftSetWithHash('type inet_service; flags interval', texts))
    return `meta l4proto ${protocol} ${serverPort} ${set ? `@${set}` : texts[0]}`
  })
  const named = ports
    .filter((port) => port.kind === 'named')
    .map(
      ({ protocol, group }) =>
        `meta l4proto ${protocol} ${nftExprForServerAddress(family)} . ${serverPort} @${group.name}_${family}`,
    )
  return [...numbered, ...named]
}
