/**
 * Evaluates firewall chains against a packet, using three-valued logic.
 *
 * A rule with an unsupported condition may or may not match, so both cases are followed. The verdict is `pass` or
 * `drop` only if all cases agree, and `unknown` otherwise.
 */

import { type Address, address, type Family } from '../../core/ip/address.ts'
import { type Prefix, parseInterfaceAddress, singleAddressPrefix } from '../../core/ip/prefix.ts'
import { forwardMarks } from '../../core/kernel/tables/forward-marks.ts'
import type { FirewallVerdict, PacketPort } from '../../core/paths/explain/lookup.ts'
import type { MarkUse } from './mark-use.ts'

/**
 * A packet, or a class of packets, to evaluate against firewall rules. If a rule's condition matches only part of the
 * class, its result is unknown.
 */
export interface FirewallFlow {
  readonly family: Family
  readonly from: Address | Prefix
  readonly to: Address | Prefix
  readonly iif?: string
  readonly oif?: string
  readonly isReply: boolean
  readonly isUntracked?: boolean
  /** True if a DNAT rule has redirected the connection. */
  readonly isDnat?: boolean
  /** If absent, this host forwards the packets between two other machines. */
  readonly destinationKind?: 'to this host' | 'any'
  /** TCP if absent. */
  readonly protocol?: 'tcp' | 'udp' | 'sctp'
  /** The destination port. */
  readonly port?: PacketPort | undefined
  readonly sourcePort?: PacketPort | undefined
  /** The mark that starling's forward table gives to the packets. */
  readonly mark?: 'early' | 'late' | undefined
}

export interface FirewallRule {
  readonly text: string
  /** Tests whether the rule matches the packet. Returns undefined if that cannot be determined. */
  readonly matches: (packet: FirewallFlow) => boolean | undefined
  readonly action: RuleAction
  readonly readsConntrack: boolean
  readonly markUse?: MarkUse
  readonly usesConnectionMark?: boolean
}

/** What a matching rule does. `pass-on` continues with the next rule, and `unknown` may have any effect. */
export type RuleAction =
  | { readonly type: 'accept' | 'drop' | 'return' | 'pass-on' | 'unknown' }
  | { readonly type: 'jump' | 'goto'; readonly chain: string }

export interface FirewallChain {
  readonly name: string
  readonly rules: readonly FirewallRule[]
}

/** The netfilter hooks, in traversal order. */
export const netfilterHooks = ['prerouting', 'input', 'forward', 'output', 'postrouting'] as const
export type NetfilterHook = (typeof netfilterHooks)[number]

export const isOnForwardingPath = ({ hook }: { readonly hook: NetfilterHook }): boolean =>
  hook !== 'input' && hook !== 'output'

/** A chain that is attached to a netfilter hook, together with the other chains of its table. */
export interface BaseChain extends FirewallChain {
  readonly hook: NetfilterHook
  /** The names by which a command addresses the chain. */
  readonly origin: { readonly table: string; readonly chain: string } & (
    | { readonly type: 'iptables'; readonly isLegacy: boolean }
    | { readonly type: 'nft'; readonly family: string }
  )
  /** True if `--open-forward` can override this chain's drops. */
  readonly isOpenable: boolean
  readonly policy: 'accept' | 'drop'
  readonly tableChains: ReadonlyMap<string, FirewallChain>
}

/** The base chains of other programs, from iptables and nftables. */
export type ChainsByFamily = ReadonlyMap<Family, readonly BaseChain[]>

interface Outcome {
  readonly type: 'accept' | 'drop' | 'return'
  readonly by: string
}

/** Evaluates a packet against all base chains. A packet that one chain accepts can still be dropped by the next. */
export function evaluateChains(
  chains: readonly BaseChain[],
  packet: FirewallFlow,
): FirewallVerdict {
  let uncertain: FirewallVerdict | undefined
  let pass = 'it has no rules for what is forwarded'
  for (const chain of chains) {
    const usual = evaluateIgnoringUnknownRules(chain, packet)
    const exception = finalOutcomesOf(chain, packet, undefined).find(
      ({ type }) => type !== usual.type,
    )
    if (exception) uncertain ??= { verdict: 'unknown', by: `it depends on ${exception.by}` }
    else if (usual.type === 'drop')
      return { verdict: 'drop', by: usual.by, isOpenable: chain.isOpenable }
    else if (chain.hook === 'forward') pass = usual.by
  }
  return uncertain ?? { verdict: 'pass', by: pass }
}

/** Evaluates a chain, skipping the rules whose match or action is unknown. */
export const evaluateIgnoringUnknownRules = (chain: BaseChain, packet: FirewallFlow): Outcome =>
  finalOutcomesOf(chain, packet, false)[0] ?? policyOutcomeOf(chain)

const finalOutcomesOf = (
  chain: BaseChain,
  packet: FirewallFlow,
  assumed: Evaluation['assumed'],
): Outcome[] =>
  possibleOutcomesOf(chain, {
    tableChains: chain.tableChains,
    packet,
    assumed,
    outcomeCache: new Map(),
  }).map((outcome) => (outcome.type === 'return' ? policyOutcomeOf(chain) : outcome))

const policyOutcomeOf = ({ name, policy }: BaseChain): Outcome => ({
  type: policy,
  by: `policy ${policy} of ${name}`,
})

interface Evaluation {
  readonly tableChains: ReadonlyMap<string, FirewallChain>
  readonly packet: FirewallFlow
  /** The assumed result of a rule that we cannot evaluate. False skips the rule, and undefined tries both outcomes. */
  readonly assumed: false | undefined
  /** Caches the outcomes of each evaluated chain, because many rules may jump to the same chain. */
  readonly outcomeCache: Map<FirewallChain, readonly Outcome[]>
}

/** Returns a chain's possible outcomes, at most one of each type. A single outcome means that the result is certain. */
function possibleOutcomesOf(chain: FirewallChain, evaluation: Evaluation): readonly Outcome[] {
  const before = evaluation.outcomeCache.get(chain)
  if (before) return before
  // The placeholder ends a cycle of jumps, although the kernel rejects those.
  evaluation.outcomeCache.set(chain, unknownActionResult(`chain ${chain.name}`).ends)
  const found = new Map<Outcome['type'], Outcome>()
  const add = (outcome: Outcome) => found.set(outcome.type, found.get(outcome.type) ?? outcome)
  let isOver = false
  for (const { text, matches, action } of chain.rules) {
    const isMet = matches(evaluation.packet) ?? evaluation.assumed
    if (isMet === false || (action.type === 'unknown' && evaluation.assumed === false)) continue
    const { ends, goesOn } = evaluateAction(action, text, evaluation)
    for (const end of ends) add(end)
    isOver = isMet === true && !goesOn
    if (isOver) break
  }
  if (!isOver) add({ type: 'return', by: '' })
  const outcomes = [...found.values()]
  evaluation.outcomeCache.set(chain, outcomes)
  return outcomes
}

function evaluateAction(
  action: RuleAction,
  by: string,
  evaluation: Evaluation,
): { readonly ends: readonly Outcome[]; readonly goesOn: boolean } {
  switch (action.type) {
    case 'pass-on':
      return { ends: [], goesOn: true }
    case 'jump':
    case 'goto': {
      const chain = evaluation.tableChains.get(action.chain)
      if (!chain) return unknownActionResult(by)
      const outcomes = possibleOutcomesOf(chain, evaluation)
      if (action.type === 'goto') return { ends: outcomes, goesOn: false }
      return {
        ends: outcomes.filter(({ type }) => type !== 'return'),
        goesOn: outcomes.some(({ type }) => type === 'return'),
      }
    }
    case 'unknown':
      return unknownActionResult(by)
    default:
      return { ends: [{ type: action.type, by }], goesOn: false }
  }
}

const unknownActionResult = (by: string) => ({
  ends: [
    { type: 'accept', by },
    { type: 'drop', by },
  ] as const,
  goesOn: true,
})

/** Returns the rules and the policy that may drop some packets of the flow. */
export function findPossibleDrops(base: BaseChain, packet: FirewallFlow): string[] {
  const { tableChains } = base
  const evaluation = { tableChains, packet, assumed: undefined, outcomeCache: new Map() }
  const found: string[] = []
  const reached = new Set<FirewallChain | undefined>([base])
  for (const chain of reached) {
    for (const { text, matches, action } of chain?.rules ?? []) {
      const isMet = matches(packet)
      if (isMet === false) continue
      if (action.type === 'drop') found.push(text)
      if ('chain' in action) reached.add(tableChains.get(action.chain))
      if (isMet && !evaluateAction(action, text, evaluation).goesOn) break
    }
  }
  const mayEnd = possibleOutcomesOf(base, evaluation).some(({ type }) => type === 'return')
  return base.policy === 'drop' && mayEnd ? [...found, policyOutcomeOf(base).by] : found
}

/** Whether the flow's packets or their connection have a mark. Only starling's own marks are known. */
export function matchesMark(
  { mark }: FirewallFlow,
  { value, mask }: Record<'value' | 'mask', unknown>,
): boolean | undefined {
  const ours = [forwardMarks.packet, forwardMarks.connection].flatMap(Object.entries)
  const [name] = ours.find(([, each]) => each === value) ?? []
  return mask === forwardMarks.mask && name ? name === mark : undefined
}

/** A name that ends with the wildcard of iptables or nftables matches all names that begin with the rest. */
export function matchesInterfaceName(name: string | undefined, rule: string): boolean | undefined {
  if (name === undefined) return undefined
  return /[+*]$/.test(rule) ? name.startsWith(rule.slice(0, -1)) : name === rule
}

/** The default of `net.ipv4.ip_local_port_range`. */
const ephemeralPorts = [32_768, 60_999] as const

export function matchesPortRange(
  port: PacketPort | undefined,
  { first, last }: Record<'first' | 'last', number>,
): boolean | undefined {
  if (port === undefined) return undefined
  const [low, high] = port === 'ephemeral' ? ephemeralPorts : [port, port]
  if (first <= low && high <= last) return true
  return first <= high && low <= last ? undefined : false
}

export function conntrackStateOf({ isReply, isUntracked }: FirewallFlow): string {
  if (isUntracked) return 'untracked'
  return isReply ? 'established' : 'new'
}

/** `type` is a kernel address type, such as `local` or `broadcast`. */
export function matchesKernelAddressType(
  { destinationKind }: FirewallFlow,
  end: 'from' | 'to',
  type: string,
): boolean | undefined {
  if (destinationKind === 'any') return undefined
  return type === (destinationKind === 'to this host' && end === 'to' ? 'local' : 'unicast')
}

/** Undefined if the rule's address or prefix covers only a part of `end`, or is invalid. */
export function matchesRuleAddress(text: string, end: FirewallFlow['from']): boolean | undefined {
  const rulePrefix = parseRuleAddress(text)
  if (!rulePrefix) return undefined
  return rulePrefix.family === end.family && matchesAddressRange(rulePrefix, end)
}

/** Parses a prefix, or a single address. */
export const parseRuleAddress = (text = ''): Prefix | undefined =>
  parseInterfaceAddress(text.includes('/') ? text : `${text}/${text.includes(':') ? 128 : 32}`)
    ?.prefix

/** Whether the addresses of `end` lie in a range of their family. Undefined if only some of them do. */
export function matchesAddressRange(
  range: Pick<Prefix, 'first' | 'last'>,
  end: FirewallFlow['from'],
): boolean | undefined {
  const { first, last } = 'length' in end ? end : singleAddressPrefix(end)
  if (range.first <= first && last <= range.last) return true
  return range.first <= last && first <= range.last ? undefined : false
}

/**
 * Returns a connection between two machines that no rule is likely to name: their addresses are reserved for
 * documentation, and the port is that of the discard service.
 */
export function sampleFlowOfStranger(family: Family): FirewallFlow {
  const first = family === 4 ? 0xc000_0201n : (0x2001_0db8n << 96n) + 1n
  const from = address(family, first)
  const to = address(family, first + 1n)
  return { family, from, to, iif: '', oif: '', port: 9, isReply: false }
}

export function threeValuedAnd(conditions: readonly (boolean | undefined)[]): boolean | undefined {
  if (conditions.includes(false)) return false
  return conditions.includes(undefined) ? undefined : true
}

export function threeValuedOr(conditions: readonly (boolean | undefined)[]): boolean | undefined {
  if (conditions.includes(true)) return true
  return conditions.includes(undefined) ? undefined : false
}
