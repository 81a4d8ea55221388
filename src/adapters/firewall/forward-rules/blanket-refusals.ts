/**
 * Finds the places where a firewall refuses all packets that are left: a policy, or a rule that names no address, port
 * or way out. A rule that we do not understand counts as naming something, so it keeps its effect.
 */

import type { Family } from '../../../core/ip/address.ts'
import { prefix } from '../../../core/ip/prefix.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import type { BaseChain, FirewallFlow, FirewallRule } from '../evaluate-chains.ts'
import type { PacketMatch } from '../packet-match.ts'
import { containerMatchesOf } from './accepted-packets.ts'
import type { Jump, Place } from './own-chains.ts'

/** The packets of one family that arrive on `iif`, or on any interface. */
interface PacketClass {
  readonly family: Family
  readonly iif?: string
}

/** A rule that the packets may meet, in the order of traversal. */
interface Step extends Place {
  /**
   * - `refusal`: drops all new connections;
   * - `preamble`: belongs to a refusal that follows it, such as a rule that logs;
   * - `descent`: sends all new connections to another chain, whose steps follow;
   * - `filter`: may drop some packets, or take them out of the chain.
   */
  readonly kind: 'refusal' | 'preamble' | 'descent' | 'filter' | 'harmless'
  readonly mayDrop: boolean
  /** True if other rules lead to the chain too, so that a rule of ours in it would see other packets. */
  readonly isShared: boolean
}

/**
 * Places the jumps that get packets past blanket refusals, and past no other rule. The containers' packets may have
 * further places, such as before a refusal that exempts one interface.
 */
export function jumpsBeforeBlanketRefusals(
  base: BaseChain,
  family: Family,
  state: ForwardTableState,
  formatJump: (match: PacketMatch) => string[],
): Jump[] {
  const forAll = findPlaces(base, { family })
  const forOutbound = findPlaces(base, { family, iif: state.bridge }).filter(
    ({ chain, index }) => !forAll.some((each) => each.chain === chain && each.index <= index),
  )
  const jumpsAt = (places: readonly Place[], match: PacketMatch) =>
    places.flatMap((place) => formatJump(match).map((rule) => ({ ...place, rule })))
  return [...jumpsAt(forOutbound, containerMatchesOf(state).outbound), ...jumpsAt(forAll, {})]
}

function findPlaces(base: BaseChain, packets: PacketClass): Place[] {
  const steps = listSteps(base, packets)
  const starts = new Map<number, number>()
  for (const [at, { kind }] of steps.entries())
    if (kind === 'refusal') starts.set(at, startOfRefusal(steps, at))
  const isPartOfRefusal = (at: number) =>
    [...starts].some(([end, start]) => start <= at && at <= end)
  const lastFilter = steps.findLastIndex(
    ({ kind, mayDrop }, at) => kind === 'filter' || (mayDrop && !isPartOfRefusal(at)),
  )
  const places = new Map<string, Place>()
  for (const start of starts.values()) {
    const at = steps.findLastIndex(({ isShared }, each) => each <= start && !isShared)
    const step = steps[at]
    if (step && at > lastFilter && !places.has(step.chain))
      places.set(step.chain, { chain: step.chain, index: step.index })
  }
  return [...places.values()]
}

/** True if the rule, or a chain that it leads to, may drop a packet of `flows`. Without flows, any packet counts. */
export function mayDrop(
  { tableChains }: BaseChain,
  first: FirewallRule,
  flows?: readonly FirewallFlow[],
): boolean {
  const reached = new Set([first])
  for (const { matches, action } of reached) {
    if (flows?.every((flow) => matches(flow) === false)) continue
    if (action.type === 'drop' || action.type === 'unknown') return true
    if (!('chain' in action)) continue
    const target = tableChains.get(action.chain)
    if (!target) return true
    for (const rule of target.rules) reached.add(rule)
  }
  return false
}

/** Steps back over a refusal's preamble, and out of the chains that begin with it, because ufw rewrites those. */
function startOfRefusal(steps: readonly Step[], refusal: number): number {
  let start = refusal
  for (let at = refusal - 1; at >= 0; at -= 1) {
    const kind = steps[at]?.kind
    if (kind !== 'preamble' && kind !== 'descent') break
    if (kind === 'preamble' || steps[at]?.chain !== steps[start]?.chain) start = at
  }
  return start
}

function listSteps(base: BaseChain, packets: PacketClass): Step[] {
  const flows = flowsOf(packets)
  const onAnyLink = flowsOf({ family: packets.family })
  const references = Map.groupBy(
    [...base.tableChains.values()].flatMap(({ rules }) => rules),
    ({ action }) => ('chain' in action ? action.chain : ''),
  )
  const steps: Step[] = []
  /** Returns true if packets may come back from the chain. If `isLast`, they meet the policy next. */
  const walk = (chain: string, { isShared = false, isLast = false }): boolean => {
    const { rules = [] } = base.tableChains.get(chain) ?? {}
    let mayReturn = false
    let end = rules.length
    for (const [index, rule] of rules.entries()) {
      const { action } = rule
      const results = flows.map(rule.matches)
      if (results.every((result) => result === false)) continue
      const isCertain = results.every((result) => result === true)
      if (isCertain && action.type === 'return') {
        end = index
        break
      }
      const kind = classifyRule(base, rule, flows)
      steps.push({ chain, index, kind, isShared, mayDrop: action.type === 'drop' })
      let goesOn = action.type !== 'accept' && action.type !== 'drop'
      if (kind === 'descent' && 'chain' in action)
        goesOn = walk(action.chain, {
          isShared: isShared || references.get(action.chain)?.length !== 1,
          isLast: isLast && action.type === 'goto',
        })
      mayReturn ||= goesOn && (action.type === 'return' || action.type === 'goto')
      // The rules behind a refusal that exempts an interface are in use, so the packets must not skip them.
      const isForAllLinks = onAnyLink.every(rule.matches)
      const isFinal = action.type === 'accept' ? isCertain : isForAllLinks
      if (isFinal && (!goesOn || action.type === 'goto')) return mayReturn
    }
    if (isLast && base.policy === 'drop')
      steps.push({ chain, index: end, kind: 'refusal', isShared, mayDrop: true })
    return true
  }
  walk(base.origin.chain, { isLast: true })
  return steps
}

function classifyRule(
  base: BaseChain,
  rule: FirewallRule,
  flows: readonly FirewallFlow[],
): Step['kind'] {
  const { action, matches, text } = rule
  // DOCKER-USER is where operators limit who reaches published ports.
  const isForAll = flows.every(({ iif }) => iif === undefined)
  if (isForAll && 'chain' in action && action.chain === 'DOCKER-USER') return 'filter'
  const news = flows.filter(({ isReply }) => !isReply)
  // A rule that names our own bridge is meant for the containers.
  const isMetBy = (flow: FirewallFlow) => matches(flow) && matches({ ...flow, iif: '' })
  if ('chain' in action && base.tableChains.has(action.chain) && news.every(matches))
    return news.every(isMetBy) ? 'descent' : 'filter'
  if (action.type === 'drop' && news.every(isMetBy)) return 'refusal'
  // Some firewalls end with one REJECT for TCP, one for UDP, and one for the rest.
  const rejectsProtocol =
    / reject\b/i.test(text) && news.some((flow) => !flow.isDnat && isMetBy(flow))
  if (action.type === 'drop' && rejectsProtocol) return 'preamble'
  if (action.type === 'pass-on' && / (nf)?log\b/i.test(text)) return 'preamble'
  const leaves = action.type === 'return' || action.type === 'goto'
  return leaves || mayDrop(base, rule, flows) ? 'filter' : 'harmless'
}

function flowsOf(packets: PacketClass): FirewallFlow[] {
  const anywhere = prefix(packets.family, 0n, 0)
  const flow = { ...packets, from: anywhere, to: anywhere }
  return (['tcp', 'udp'] as const).flatMap((protocol) =>
    [false, true].flatMap((isReply) =>
      [false, true].map((isDnat) => ({ ...flow, protocol, isReply, isDnat })),
    ),
  )
}
