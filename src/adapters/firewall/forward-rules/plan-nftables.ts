/** Plans starling's chains in another program's table of nftables. */

import type { Family } from '../../../core/ip/address.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import { markingPriority } from '../../../core/kernel/tables/forward-marks.ts'
import { dockerNftTableName } from '../docker/bridges.ts'
import { forwardChainOf, protectingNftChains } from '../docker/protection.ts'
import {
  type BaseChain,
  evaluateIgnoringUnknownRules,
  type FirewallFlow,
  sampleFlowOfStranger,
} from '../evaluate-chains.ts'
import { firewalldTableName, type NftTable, seesFamily } from '../nft-chains.ts'
import { nftFormatter } from '../packet-match.ts'
import { containerMatchesOf, listAcceptedPackets } from './accepted-packets.ts'
import { jumpsBeforeBlanketRefusals } from './blanket-refusals.ts'
import {
  type Jump,
  nftChainNames,
  noChains,
  type OwnChains,
  type Place,
  withoutAgents,
} from './own-chains.ts'
import { planLateChains } from './plan-late-chains.ts'
import type { FirewallSnapshot } from './snapshot.ts'

export interface NftPlanInputs {
  readonly name: string
  readonly state: ForwardTableState
  /** The family and name, such as `inet filter`. */
  readonly tableName: string
  readonly table: NftTable
  readonly snapshot: Pick<FirewallSnapshot, 'chains' | 'addresses' | 'nftRuleTexts'>
}

/** How many prefixes of each list are tried against a chain. */
const samplesMax = 4

export function planNftTable(inputs: NftPlanInputs): OwnChains {
  const { name, state, tableName, table, snapshot } = inputs
  const isFirewalld = tableName === `inet ${firewalldTableName}`
  // firewalld may lock its table. It is then opened by its own commands, which `starling status` prints.
  if (!state.opens || (isFirewalld && table.isLocked)) return noChains
  if (tableName.endsWith(` ${dockerNftTableName}`)) return planDockersTable(inputs)
  const names = nftChainNames(name)
  const { early, late } = names
  const families = familiesOf(inputs)
  // In a table that iptables cannot read, strangers cannot be led past Docker's accept to the operator's rules.
  const hidesOperatorsRules = (base: BaseChain) =>
    base.origin.chain === 'FORWARD' && table.chains.has('DOCKER')
  const forwards = table.baseChains.filter(({ hook }) => hook === 'forward')
  const bases = forwards.map(withoutAgents)
  const jumps = bases.flatMap((base): Jump[] => {
    const zones = isFirewalld ? findEndsOfZones(base) : []
    const lateJumps =
      zones.length > 0
        ? zones.map((place) => ({ ...place, rule: `jump ${late}` }))
        : placeLateJumps(base, inputs)
    // A chain that only filters some ports or addresses, such as that of an intrusion detector, keeps seeing all.
    const isInTheWay =
      lateJumps.length > 0 ||
      hidesOperatorsRules(base) ||
      families
        .flatMap((family) => sampleClusterFlows(state, family))
        .some((flow) => evaluateIgnoringUnknownRules(base, flow).type === 'drop')
    const first = { chain: base.origin.chain, index: 0, rule: `jump ${early}` }
    return isInTheWay ? [first, ...lateJumps] : []
  })
  const isBeforeMarks = forwards.some(({ priority }) => priority <= markingPriority)
  const accepted = listAcceptedPackets(isBeforeMarks ? { ...state, markCarrier: undefined } : state)
  const format = nftFormatter(families)
  const strangers = bases.some(hidesOperatorsRules)
    ? [
        ...format(accepted.published, 'return'),
        ...format([containerMatchesOf(state).inbound], 'drop'),
      ]
    : []
  const rulesOf = (chain: string) =>
    snapshot.nftRuleTexts
      .get(`${tableName} ${chain}`)
      ?.filter((rule) => /\b(accept|drop|reject|return|jump|goto|vmap)\b/.test(rule))
  const ofLate = { ...snapshot, state, names, format, rulesOf, families, bases }
  return withUsedChains(jumps, [
    [early, [...format(accepted.early), ...strangers]],
    ...planLateChains({ ...ofLate, accepted: accepted.late }),
  ])
}

/** Docker's table has none of the operator's rules, so it may let all packets to the containers pass. */
function planDockersTable(inputs: NftPlanInputs): OwnChains {
  const { name, state, table } = inputs
  const { early, late } = nftChainNames(name)
  const format = nftFormatter(familiesOf(inputs))
  const jumpsTo = (target: string, chains: readonly string[]) =>
    chains
      .filter((chain) => table.chains.has(chain))
      .map((chain) => ({ chain, index: 0, rule: `jump ${target}` }))
  const jumps = [
    ...jumpsTo(early, protectingNftChains(table.chains, state.bridge)),
    ...jumpsTo(late, state.docker?.sharedUplinks.map(forwardChainOf) ?? []),
  ]
  return withUsedChains(jumps, [
    [early, format([{ to: state.subnets }])],
    [late, format([containerMatchesOf(state).outbound])],
  ])
}

function placeLateJumps(base: BaseChain, inputs: NftPlanInputs): Jump[] {
  const { name, state } = inputs
  const { late } = nftChainNames(name)
  const jumps = familiesOf(inputs).flatMap((family) =>
    jumpsBeforeBlanketRefusals(base, family, state, (match) =>
      nftFormatter([family])([match], late),
    ).map((jump) => ({ ...jump, family })),
  )
  const alike = Map.groupBy(jumps, ({ chain, index, rule }) => `${chain} ${index} ${rule}`)
  const familyCount = inputs.tableName.startsWith('inet ') ? 2 : 1
  return [...alike.values()].flatMap((all) =>
    all
      .slice(0, 1)
      .map(({ family, ...jump }) =>
        all.length === familyCount
          ? jump
          : { ...jump, rule: `meta nfproto ipv${family} ${jump.rule}` },
      ),
  )
}

/**
 * Returns the place of each zone's target, which follows the operator's policies. firewalld's other chains must stay
 * as they are, because it addresses their rules by position.
 */
function findEndsOfZones({ tableChains }: BaseChain): Place[] {
  const zoneChain = /^filter_FWD_(?!policy_)(?!.*_(pre|log|deny|allow|post|to_.*|dispatch.*)$)/
  return [...tableChains.values()]
    .filter(({ name }) => zoneChain.test(name))
    .map(({ name, rules }) => ({
      chain: name,
      index: rules.findLastIndex(({ action }) => action.type === 'jump') + 1,
    }))
}

function sampleClusterFlows(state: ForwardTableState, family: Family): FirewallFlow[] {
  const { bridge, relay, uplinks, links, pools, allowFrom = [] } = state
  const some = <T extends { family: Family }>(all: readonly T[]) =>
    all.filter((each) => each.family === family).slice(0, samplesMax)
  const [here] = some([...state.subnets, ...pools.map(({ prefix }) => prefix)])
  if (!here) return []
  const remote = new Set(state.remoteSubnets.map(({ text }) => text))
  const hosts = state.cluster.filter(({ text }) => !remote.has(text))
  type End = readonly [addresses: FirewallFlow['from'], link: string]
  const on = (names: readonly string[], all: readonly FirewallFlow['from'][]) =>
    names.flatMap((link) => some(all).map((each): End => [each, link]))
  const sent = ([from, iif]: End, [to, oif]: End, isReply: boolean) =>
    (['tcp', 'udp'] as const).map((protocol) => ({ family, from, iif, to, oif, protocol, isReply }))
  const call = (client: End, server: End) => [
    ...sent(client, server, false),
    ...sent(server, client, true),
  ]
  const container: End = [here, bridge]
  const others = on(uplinks, state.remoteSubnets)
  const callers = on(
    links.filter((link) => !state.runtimeBridges.includes(link)),
    [...allowFrom, ...state.announced],
  )
  return [
    ...[container, ...others, ...on(uplinks, hosts)].flatMap((end) => [
      ...call(container, end),
      ...call(end, container),
    ]),
    ...callers.flatMap((end) => [container, ...others].flatMap((server) => call(end, server))),
    ...on(uplinks, [sampleFlowOfStranger(family).from]).flatMap((end) =>
      sent(end, container, true),
    ),
    ...(relay ? call([here, relay], [here, relay]) : []),
  ]
}

const familiesOf = ({ state, tableName }: NftPlanInputs): Family[] =>
  state.pools
    .map(({ prefix }) => prefix.family)
    .filter((v) => seesFamily(tableName.split(' ')[0], v))

/** Leaves out the chains to which no jump leads, and their helpers, whose names begin with theirs. */
const withUsedChains = (
  jumps: readonly Jump[],
  chains: readonly (readonly [string, readonly string[]])[],
): OwnChains => ({
  jumps,
  chains: new Map(
    chains.filter(([chain]) => jumps.some(({ rule }) => chain.startsWith(rule.replace(/.* /, '')))),
  ),
})
