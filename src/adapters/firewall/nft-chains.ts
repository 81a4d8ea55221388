/** Parses the output of `nft --json`, and extracts the chains that may drop packets. */

import { type Family, parseAddress } from '../../core/ip/address.ts'
import { firewalldStandIns } from '../../core/kernel/tables/forward.ts'
import { nftKeywordByFamily } from '../../core/kernel/tables/table.ts'
import {
  type BaseChain,
  conntrackStateOf,
  type FirewallFlow,
  type FirewallRule,
  isOnForwardingPath,
  matchesAddressRange,
  matchesInterfaceName,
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

/** The nftables tables that `iptables-save` and `ip6tables-save` print, such as `ip filter`. */
export type IptablesTableNames = ReadonlySet<string>

export interface ListedChain extends Readonly<Record<'family' | 'table' | 'name', string>> {
  /** Set only for a base chain that may drop packets, and that iptables does not manage. */
  readonly hook: NetfilterHook | undefined
  readonly priority: number
}

/** Parses `nft --json list chains`. */
export const parseChainList = (listing: string, managed: IptablesTableNames): ListedChain[] =>
  parseListing(listing).flatMap(({ chain }) => (chain ? parseChain(chain, managed) : []))

export const tableOf = ({ family, table }: ListedChain): string => `${family} ${table}`

/** True if a table of `nftFamily`, such as `inet`, sees the packets of `family`. */
export const seesFamily = (nftFamily: string | undefined, family: Family): boolean =>
  nftFamily === 'inet' || nftFamily === nftKeywordByFamily[family]

export interface NftRule extends FirewallRule {
  readonly handle: number
}

export type NftBaseChain = BaseChain & { origin: { type: 'nft' }; priority: number }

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
  const tableChains = new Map([...rules].map(([name, own]) => [name, { name, rules: own }]))
  const isLocked = objects.some(({ table }) => [table?.flags].flat().includes('owner'))
  const baseChains = objects.flatMap(({ chain }): NftBaseChain[] => {
    if (!chain) return []
    const { family, table, name, hook, priority } = parseChain(chain, iptablesTables)
    if (!hook || !isWanted({ hook })) return []
    const base = {
      name: `${name} (nft, table ${family} ${table})`,
      origin: { type: 'nft', family, table, chain: name },
      isOpenable: hook === 'forward' && !isLocked,
      policy: chain.policy === 'drop' ? 'drop' : 'accept',
    } as const
    return [{ ...base, hook, priority, rules: rules.get(name) ?? [], tableChains }]
  })
  return { chains: rules, baseChains, isLocked }
}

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

function parseChain(chain: Fields, managed: IptablesTableNames): ListedChain {
  const names = { family: `${chain.family}`, table: `${chain.table}`, name: `${chain.name}` }
  const hook = netfilterHooks.find((each) => each === chain.hook && chain.type !== 'nat')
  const listed = { ...names, hook, priority: Number(chain.prio) }
  const isOfIptables =
    managed.has(`${names.family} ${names.table}`) && isBuiltInIptablesChain(listed)
  return isOfIptables ? { ...listed, hook: undefined } : listed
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

const nonTerminatingStatements = /^(counter|log|mangle|limit|notrack|continue|flow)$/
const verdictStatements = /^(accept|drop|return|reject|jump|goto)$/

function parseAction(statement: Fields): RuleAction {
  const [name = ''] = Object.keys(statement)
  const target = (statement[name] as Fields | null)?.target
  if (name === 'jump' || name === 'goto') return { type: name, chain: String(target) }
  if (name === 'reject') return { type: 'drop' }
  if (name === 'accept' || name === 'drop' || name === 'return') return { type: name }
  return ['', 'match'].includes(name) || nonTerminatingStatements.test(name)
    ? { type: 'pass-on' }
    : { type: 'unknown' }
}

/** Whether a packet satisfies a statement. Returns undefined for rate limits and unsupported conditions. */
function matchesStatement(statement: Fields, packet: FirewallFlow): boolean | undefined {
  const [name = ''] = Object.keys(statement)
  if (name === 'limit') return undefined
  if (name !== 'match')
    return verdictStatements.test(name) || nonTerminatingStatements.test(name) ? true : undefined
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

/** With further flags, the result would depend on an interface or a mark. */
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
  const link = /^([io]if)(name)?$/.exec(String(key))?.[1] as 'iif' | 'oif' | undefined
  if (meta && link) return isLiteral(value) ? matchesInterfaceName(packet[link], value) : undefined
  if (key === 'mark') {
    // Some versions of nft list a mask as the length of a prefix.
    const { addr, len } = ((value as Fields | null)?.prefix ?? {}) as Fields
    return matchesMark(packet, { value: addr, mask: 2 ** 32 - 2 ** (32 - Number(len)) })
  }
  if (meta && key === 'l4proto') return matchesProtocol(value, packet)
  if (meta && (key === 'nfproto' || key === 'protocol')) {
    const names = [`ipv${packet.family}`, nftKeywordByFamily[packet.family]]
    return isLiteral(value) ? names.includes(value) : undefined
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
