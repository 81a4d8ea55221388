/** Parses the output of `nft --json`, and extracts the chains that may drop packets. */

import { type Family, parseAddress } from '../../core/ip/address.ts'
import { firewalldStandIns } from '../../core/kernel/tables/forward.ts'
import type { FirewallVerdict } from '../../core/paths/explain/lookup.ts'
import {
  type BaseChain,
  conntrackStateOf,
  evaluateChains,
  type FirewallChain,
  type FirewallFlow,
  type FirewallRule,
  isOnForwardingPath,
  matchesAddressRange,
  matchesKernelAddressType,
  matchesMark,
  matchesPortRange,
  matchesRuleAddress,
  type NetfilterHook,
  netfilterHooks,
  type RuleAction,
  threeValuedAnd,
  threeValuedOr,
} from './evaluate-chains.ts'
import { isBuiltInIptablesChain } from './iptables-chains.ts'
import { markUseInNftables, usesConnectionMark } from './mark-use.ts'
import { ProgramError } from './program.ts'

export const firewalldTableName = 'firewalld'

/** Identifies a base chain: a chain that is attached to a netfilter hook. */
export interface NftBaseChainInfo {
  readonly family: string
  readonly table: string
  readonly name: string
  readonly hook: NetfilterHook
  readonly priority: number
}

/** The nftables tables that `iptables-save` and `ip6tables-save` print, such as `ip filter`. */
export type IptablesTableNames = ReadonlySet<string>

/**
 * Parses `nft --json list chains`, and returns the base chains that may drop packets. Chains that iptables manages are
 * left out.
 */
export const parseBaseChains = (
  listing: string,
  family: Family,
  iptablesTables: IptablesTableNames,
  isWanted = isOnForwardingPath,
): NftBaseChainInfo[] =>
  parseListing(listing).flatMap(({ chain }) => {
    const base = chain && parseBaseChainInfo(chain, iptablesTables)
    return base && isWanted(base) && nftFamilies[family].has(base.family) ? [base] : []
  })

/** Returns the tables, such as `inet filter`, that contain a wanted chain, given the output of `nft --json list chains`. */
export const tablesWithChain = (
  listing: string,
  isWanted: (table: string, chain: string) => boolean,
): string[] =>
  parseListing(listing).flatMap(({ chain }) => {
    const table = `${chain?.family} ${chain?.table}`
    return chain && isWanted(table, String(chain.name)) ? table : []
  })

export interface NftRule extends FirewallRule {
  readonly handle: number
}

export interface NftBaseChain extends BaseChain {
  readonly base: NftBaseChainInfo
}

export interface NftTable {
  readonly chains: ReadonlyMap<string, readonly NftRule[]>
  readonly baseChains: readonly NftBaseChain[]
  /** True if the table has the `owner` flag, so that only the program that created it may change it. */
  readonly isLocked: boolean
}

export function parseNftTable(
  listing: string,
  iptablesTables: IptablesTableNames,
  isWanted = isOnForwardingPath,
): NftTable {
  const objects = parseListing(listing)
  const sets = readNamedSets(objects)
  const rules = new Map<string, NftRule[]>()
  for (const { chain, rule } of objects) {
    if (chain) rules.set(String(chain.name), [])
    if (rule)
      rules
        .get(String(rule.chain))
        ?.push(...expandVerdictMap(inlineSets(rule, sets)).map(parseRule))
  }
  const tableChains = new Map<string, FirewallChain>(
    [...rules].map(([name, of]) => [name, { name, rules: of }]),
  )
  const isLocked = objects.some(({ table }) => [table?.flags].flat().includes('owner'))
  const baseChains = objects.flatMap(({ chain }): NftBaseChain[] => {
    const base = chain && parseBaseChainInfo(chain, iptablesTables)
    if (!base || !isWanted(base)) return []
    const name = `${base.name} (nft, table ${base.family} ${base.table})`
    const policy = chain.policy === 'drop' ? 'drop' : 'accept'
    const isOpenable = base.hook === 'forward' && !isLocked
    const own = rules.get(base.name) ?? []
    const origin = {
      type: 'nft',
      family: base.family,
      table: base.table,
      chain: base.name,
    } as const
    return [{ base, name, origin, hook: base.hook, isOpenable, policy, rules: own, tableChains }]
  })
  return { chains: rules, baseChains, isLocked }
}

/** Evaluates a packet against a single base chain. A chain of the other address family lets it pass. */
export const evaluateNftChain = (
  { base, ...chain }: NftBaseChain,
  packet: FirewallFlow,
): FirewallVerdict =>
  nftFamilies[packet.family].has(base.family)
    ? evaluateChains([chain], packet)
    : { verdict: 'pass', by: 'it is asked of the other family' }

const nftFamilies = { 4: new Set(['ip', 'inet']), 6: new Set(['ip6', 'inet']) } as const

type Fields = Readonly<Record<string, unknown>>
type ListedObject = Readonly<Partial<Record<'table' | 'chain' | 'rule' | 'set' | 'map', Fields>>>

export function parseListing(listed: string): readonly ListedObject[] {
  try {
    return (JSON.parse(listed) as { nftables?: readonly ListedObject[] }).nftables ?? []
  } catch {
    // Parsing can fail with nft 1.0, for example, which prints invalid JSON for a table that has flags.
    throw new ProgramError('nft did not print JSON')
  }
}

function parseBaseChainInfo(
  chain: Fields,
  iptablesTables: IptablesTableNames,
): NftBaseChainInfo | undefined {
  const hook = netfilterHooks.find((each) => each === chain.hook)
  if (chain.type === 'nat' || !hook) return undefined
  const family = `${chain.family}`
  const table = `${chain.table}`
  const name = `${chain.name}`
  const base = { family, table, name, hook, priority: Number(chain.prio) }
  return iptablesTables.has(`${family} ${table}`) && isBuiltInIptablesChain(base) ? undefined : base
}

/** Larger sets count as unknown, because each evaluation would walk them. */
const setElementsMax = 1_000

/**
 * Returns the elements of the table's sets and maps, by `@NAME`. An empty set is left out, because a terse listing
 * shows every set like that.
 */
const readNamedSets = (objects: readonly ListedObject[]): ReadonlyMap<unknown, unknown[]> =>
  new Map(
    objects.flatMap(({ set, map }) => {
      const { name, elem } = set ?? map ?? {}
      if (!Array.isArray(elem) || elem.length > setElementsMax) return []
      return [[`@${name}`, elem.map((each) => each.elem?.val ?? each)]]
    }),
  )

/** Puts the elements of the known sets and maps in place of their names. */
function inlineSets(rule: Fields, sets: ReadonlyMap<unknown, unknown[]>): Fields {
  if (sets.size === 0 || !Array.isArray(rule.expr)) return rule
  const inline = (name: unknown) => (sets.has(name) ? { set: sets.get(name), name } : name)
  const expr = rule.expr.map((statement) => {
    const { match, vmap } = statement
    if (match) return { match: { ...match, right: inline(match.right) } }
    return vmap ? { vmap: { ...vmap, data: inline(vmap.data) } } : statement
  })
  return { ...rule, expr }
}

/** Turns a rule such as `ct state vmap { established : accept, invalid : drop }` into one rule for each key. */
function expandVerdictMap(rule: Fields): Fields[] {
  const statements = Array.isArray(rule.expr) ? (rule.expr as readonly Fields[]) : []
  const { key: left, data } = (statements.at(-1)?.vmap ?? {}) as { key?: Fields; data?: Fields }
  if (!left || !Array.isArray(data?.set)) return [rule]
  return data.set.map(([right, verdict]) => ({
    ...rule,
    expr: [...statements.slice(0, -1), { match: { op: '==', left, right } }, verdict],
  }))
}

function parseRule({ expr, family, table, chain, handle }: Fields): NftRule {
  const statements = Array.isArray(expr) ? (expr as readonly Fields[]) : []
  const last = statements.at(-1) ?? {}
  const json = JSON.stringify(statements)
  return {
    handle: Number(handle),
    text: `nft ${family} ${table} ${chain}: ${statements.map(formatStatement).filter(Boolean).join(' ')}`,
    matches: (packet) => threeValuedAnd(statements.map((each) => matchesStatement(each, packet))),
    action: parseAction(last),
    usesConnectionMark: usesConnectionMark(json),
    get markUse() {
      return markUseInNftables(statements)
    },
    // nft does not show what an iptables (xt) match does, so assume that it may use conntrack.
    readsConntrack: /"(ct|xt)\b/.test(json),
  }
}

const nonTerminatingStatements: ReadonlySet<string> = new Set([
  'counter',
  'log',
  'mangle',
  'limit',
  'notrack',
  'continue',
  'flow',
])
const verdictStatements: ReadonlySet<string> = new Set([
  ...['accept', 'drop', 'return', 'reject', 'jump', 'goto'],
])

function parseAction(statement: Fields): RuleAction {
  const [name = ''] = Object.keys(statement)
  const target = (statement[name] as Fields | null)?.target
  if (name === 'jump' || name === 'goto') return { type: name, chain: String(target) }
  if (name === 'reject') return { type: 'drop' }
  if (name === 'accept' || name === 'drop' || name === 'return') return { type: name }
  return ['', 'match'].includes(name) || nonTerminatingStatements.has(name)
    ? { type: 'pass-on' }
    : { type: 'unknown' }
}

/** Whether a packet satisfies a statement. Returns undefined for rate limits and unsupported conditions. */
function matchesStatement(statement: Fields, packet: FirewallFlow): boolean | undefined {
  const [name = ''] = Object.keys(statement)
  if (name === 'limit') return undefined
  if (name !== 'match')
    return verdictStatements.has(name) || nonTerminatingStatements.has(name) ? true : undefined
  const { op, left, right } = statement.match as { op: string; left: Fields; right: unknown }
  // A match on a header that the packet lacks always fails, even with `!=`.
  if (lacksHeader(packet, (left.payload as Fields | undefined)?.protocol)) return false
  const is = matchesAnyValue(left, right, packet)
  if (is === undefined) return undefined
  return op === '!=' ? !is : op === '==' || op === 'in' ? is : undefined
}

const lacksHeader = ({ family, protocol = 'tcp' }: FirewallFlow, header: unknown): boolean =>
  header === (family === 4 ? 'ip6' : 'ip') || (header !== protocol && transports.has(header))

function matchesAnyValue(left: Fields, right: unknown, packet: FirewallFlow): boolean | undefined {
  const set = (right as Fields | null)?.set
  const values = Array.isArray(set) ? set : Array.isArray(right) ? right : [right]
  const { fib } = left
  const [masked, mask] = (left['&'] ?? []) as [Record<string, Fields>?, unknown?]
  if ((masked?.meta ?? masked?.ct)?.key === 'mark')
    return matchesMark(packet, { value: right, mask })
  return threeValuedOr(
    values.map((value) =>
      fib ? matchesFibType(fib as Fields, value, packet) : matchesValue(left, value, packet),
    ),
  )
}

/**
 * Evaluates a `fib saddr type` or `fib daddr type` match. Returns undefined if the match has additional flags, because
 * the result then depends on an interface or a packet mark.
 */
function matchesFibType(
  { result, flags }: Fields,
  value: unknown,
  packet: FirewallFlow,
): boolean | undefined {
  const field = String(flags)
  if (result !== 'type' || !/^[sd]addr$/.test(field) || !isLiteral(value)) return undefined
  return matchesKernelAddressType(packet, field === 'saddr' ? 'from' : 'to', value)
}

function matchesValue(
  { meta, payload, ct }: Fields,
  value: unknown,
  packet: FirewallFlow,
): boolean | undefined {
  const { key } = (meta ?? ct ?? {}) as Fields
  if (meta && (key === 'iifname' || key === 'iif')) return matchesInterfaceName(packet.iif, value)
  if (meta && (key === 'oifname' || key === 'oif')) return matchesInterfaceName(packet.oif, value)
  if (key === 'mark') {
    // Some versions of nft list a mask as the length of a prefix.
    const { addr, len } = ((value as Fields | null)?.prefix ?? {}) as Fields
    return matchesMark(packet, { value: addr, mask: 2 ** 32 - 2 ** (32 - Number(len)) })
  }
  if (meta && key === 'l4proto') return matchesProtocol(value, packet)
  if (meta && (key === 'nfproto' || key === 'protocol')) {
    return isLiteral(value) ? value === familyKeywords[packet.family][key] : undefined
  }
  // `ct status snat` never matches, because traffic between the cluster's containers keeps its source.
  if (ct && key === 'status' && value === 'dnat') return packet.isDnat === true
  if (ct && key === 'status') return value === 'snat' ? false : undefined
  if (ct && key === 'direction')
    return !packet.isUntracked && packet.isReply === (value === 'reply')
  if (ct && key === 'state') {
    return isLiteral(value) ? value === conntrackStateOf(packet) : undefined
  }
  return matchesHeaderField((payload ?? {}) as Fields, value, packet)
}

function matchesHeaderField(
  { protocol, field }: Fields,
  value: unknown,
  packet: FirewallFlow,
): boolean | undefined {
  if (protocol === (packet.protocol ?? 'tcp') || protocol === 'th') {
    if (field === 'sport') return matchesPort(value, packet.sourcePort)
    return field === 'dport' ? matchesPort(value, packet.port) : undefined
  }
  if (protocol !== 'ip' && protocol !== 'ip6') return undefined
  if (field === 'protocol' || field === 'nexthdr') return matchesProtocol(value, packet)
  if (field === 'saddr' && value === firewalldStandIns[packet.family])
    return packet.mark === 'early'
  if (field === 'saddr') return matchesAddress(value, packet.from)
  return field === 'daddr' ? matchesAddress(value, packet.to) : undefined
}

const familyKeywords = {
  4: { nfproto: 'ipv4', protocol: 'ip' },
  6: { nfproto: 'ipv6', protocol: 'ip6' },
} as const

function matchesProtocol(value: unknown, { protocol = 'tcp' }: FirewallFlow): boolean | undefined {
  // nft prints the IP protocol as a number if the host has no name for that protocol.
  if (typeof value === 'number') return value === { tcp: 6, udp: 17, sctp: 132 }[protocol]
  return isLiteral(value) ? value === protocol : undefined
}

function matchesPort(value: unknown, port: FirewallFlow['port']): boolean | undefined {
  const [first, last] = (value as { range?: unknown[] } | null)?.range ?? [value, value]
  if (typeof first !== 'number' || typeof last !== 'number') return undefined
  return matchesPortRange(port, { first, last })
}

/** True for a literal string, as opposed to a set reference such as `@name`. */
const isLiteral = (value: unknown): value is string =>
  typeof value === 'string' && !value.startsWith('@')

const transports: ReadonlySet<unknown> = new Set(['tcp', 'udp', 'icmp', 'icmpv6', 'sctp', 'arp'])

function matchesInterfaceName(name: string | undefined, value: unknown): boolean | undefined {
  if (name === undefined || !isLiteral(value)) return undefined
  return value.endsWith('*') ? name.startsWith(value.slice(0, -1)) : name === value
}

function matchesAddress(value: unknown, address: FirewallFlow['from']): boolean | undefined {
  // nft lists adjacent prefixes of a set as one range.
  const [first, last] = ((value as { range?: string[] } | null)?.range ?? []).map(parseAddress)
  if (first && last) return matchesAddressRange({ first: first.value, last: last.value }, address)
  const { addr, len } = ((value as Fields | null)?.prefix ?? {}) as Fields
  return matchesRuleAddress(addr === undefined ? String(value) : `${addr}/${len}`, address)
}

/** Formats a statement in abbreviated nft syntax, which is enough for a reader to find the rule. */
function formatStatement(statement: Fields): string {
  const [name = ''] = Object.keys(statement)
  if (name === 'counter') return ''
  if (name !== 'match') {
    const target = (statement[name] as Fields | null)?.target
    return target === undefined ? name : `${name} ${target}`
  }
  const { op, left, right } = statement.match as { op: string; left: Fields; right: unknown }
  const [{ meta, payload, ct, fib } = {}] = (left['&'] ?? [left]) as Fields[]
  const of = (meta ?? payload ?? ct ?? { key: fib && 'fib' }) as Fields
  const what = [of.protocol, of.field ?? of.key].filter(Boolean).join(' ')
  return `${what}${op === '!=' ? ' !=' : ''} ${formatValue(right)}`
}

/** Formats values such as `172.16.0.0/12` and `{ established, related }`. */
function formatValue(value: unknown): string {
  const { prefix, set, name } = (value ?? {}) as { prefix?: Fields; set?: unknown; name?: string }
  if (name) return name
  if (prefix) return `${prefix.addr}/${prefix.len}`
  const many = set ?? value
  if (Array.isArray(many)) return `{ ${many.map(formatValue).join(', ')} }`
  return typeof many === 'string' ? many : JSON.stringify(many)
}
