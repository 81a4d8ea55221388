/** Parses the chains that forwarded packets pass from the output of `nft --json`. */

import { type Family, parseAddress } from '../../core/ip/address.ts'
import { holds, parseInterface } from '../../core/ip/prefix.ts'
import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'
import { isOfIptables } from './iptables-chains.ts'
import { ProgramError } from './program.ts'
import {
  type Action,
  all,
  type BaseChain,
  type Chain,
  type Hook,
  hooks,
  judge,
  type Rule,
} from './verdict.ts'

/** A base chain, which the kernel applies directly. */
export interface NftBase {
  readonly family: string
  readonly table: string
  readonly name: string
  readonly hook: Hook
  readonly priority: number
}

/** The nftables tables that `iptables-save` and `ip6tables-save` print, such as `ip filter`. */
export type IptablesTables = ReadonlySet<string>

/**
 * Returns the base chains that may drop forwarded packets, from `nft --json list chains`. Excludes those that iptables
 * shows.
 */
export const basesIn = (listed: string, family: Family, told: IptablesTables): NftBase[] =>
  objectsIn(listed).flatMap(({ chain }) => {
    const base = chain && baseOf(chain, told)
    return base && families[family].has(base.family) ? [base] : []
  })

/** Returns the tables that contain a chain of this name, from the same output. */
export const tablesWith = (listed: string, name: string): Pick<NftBase, 'family' | 'table'>[] =>
  objectsIn(listed).flatMap(({ chain }) =>
    chain?.name === name ? [{ family: `${chain.family}`, table: `${chain.table}` }] : [],
  )

export interface NftRule extends Rule {
  readonly handle: number
}

export interface NftBaseChain extends BaseChain {
  readonly base: NftBase
}

export interface NftTable {
  readonly chains: ReadonlyMap<string, readonly NftRule[]>
  readonly bases: readonly NftBaseChain[]
}

export function tableIn(listed: string, told: IptablesTables): NftTable {
  const objects = objectsIn(listed)
  const rules = new Map<string, NftRule[]>()
  for (const { chain, rule } of objects) {
    if (chain) rules.set(String(chain.name), [])
    if (rule) rules.get(String(rule.chain))?.push(ruleOf(rule))
  }
  const others = new Map<string, Chain>([...rules].map(([name, of]) => [name, { name, rules: of }]))
  // Only the program that created such a table may change it.
  const isOwned = objects.some(({ table }) => [table?.flags].flat().includes('owner'))
  const bases = objects.flatMap(({ chain }): NftBaseChain[] => {
    const base = chain && baseOf(chain, told)
    if (!base) return []
    const name = `${base.name} (nft, table ${base.family} ${base.table})`
    const policy = chain.policy === 'drop' ? 'drop' : 'accept'
    const isOpenable = base.hook === 'forward' && !isOwned
    const own = rules.get(base.name) ?? []
    return [{ base, name, hook: base.hook, isOpenable, policy, rules: own, others }]
  })
  return { chains: rules, bases }
}

/** Returns what this chain alone does with a packet. Chains of the other family do not apply. */
export const judgeIn = ({ base, ...chain }: NftBaseChain, packet: Packet): FirewallVerdict =>
  families[packet.family].has(base.family)
    ? judge([chain], packet)
    : { verdict: 'pass', by: 'it is asked of the other family' }

const families = { 4: new Set(['ip', 'inet']), 6: new Set(['ip6', 'inet']) } as const

type Fields = Readonly<Record<string, unknown>>
type Listed = Readonly<Partial<Record<'table' | 'chain' | 'rule', Fields>>>

function objectsIn(listed: string): readonly Listed[] {
  try {
    return (JSON.parse(listed) as { nftables?: readonly Listed[] }).nftables ?? []
  } catch {
    // nft 1.0 prints invalid JSON for flags of tables.
    throw new ProgramError('what nft prints is no JSON', false)
  }
}

function baseOf(chain: Fields, told: IptablesTables): NftBase | undefined {
  const hook = hooks.find((each) => each === chain.hook)
  if (chain.type !== 'filter' || !hook) return undefined
  const [family, table, name] = [`${chain.family}`, `${chain.table}`, `${chain.name}`]
  const base = { family, table, name, hook, priority: Number(chain.prio) }
  return told.has(`${family} ${table}`) && isOfIptables(base) ? undefined : base
}

function ruleOf({ expr, family, table, chain, handle }: Fields): NftRule {
  const statements = Array.isArray(expr) ? (expr as readonly Fields[]) : []
  const last = statements.at(-1) ?? {}
  return {
    handle: Number(handle),
    text: `nft ${family} ${table} ${chain}: ${statements.map(textOf).filter(Boolean).join(' ')}`,
    matches: (packet) => all(statements.map((each) => conditionOf(each, packet))),
    action: actionOf(last),
  }
}

const silent: ReadonlySet<string> = new Set(['counter', 'log', 'mangle', 'limit', 'notrack'])
const verdicts: ReadonlySet<string> = new Set([
  ...['accept', 'drop', 'return', 'reject', 'jump', 'goto'],
])

function actionOf(statement: Fields): Action {
  const [name = ''] = Object.keys(statement)
  const target = (statement[name] as Fields | null)?.target
  if (name === 'jump' || name === 'goto') return { type: name, chain: String(target) }
  if (name === 'reject') return { type: 'drop' }
  if (name === 'accept' || name === 'drop' || name === 'return') return { type: name }
  return name === 'match' || silent.has(name) ? { type: 'pass-on' } : { type: 'unknown' }
}

/** The result is unknown for a rate limit and for unsupported conditions. */
function conditionOf(statement: Fields, packet: Packet): boolean | undefined {
  const [name = ''] = Object.keys(statement)
  if (name === 'limit') return undefined
  if (name !== 'match') return verdicts.has(name) || silent.has(name) ? true : undefined
  const { op, left, right } = statement.match as { op: string; left: Fields; right: unknown }
  const is = isOneOf(left, right, packet)
  if (is === undefined) return undefined
  return op === '!=' ? !is : op === '==' || op === 'in' ? is : undefined
}

function isOneOf(left: Fields, right: unknown, packet: Packet): boolean | undefined {
  const set = (right as Fields | null)?.set
  const values = Array.isArray(set) ? set : Array.isArray(right) ? right : [right]
  const answers = values.map((value) => isOne(left, value, packet))
  if (answers.includes(true)) return true
  return answers.includes(undefined) ? undefined : false
}

function isOne({ meta, payload, ct }: Fields, value: unknown, packet: Packet): boolean | undefined {
  const { key } = (meta ?? ct ?? {}) as Fields
  if (meta && (key === 'iifname' || key === 'iif')) return isNamed(packet.iif, value)
  if (meta && (key === 'oifname' || key === 'oif')) return isNamed(packet.oif, value)
  if (meta && key === 'l4proto') {
    // nft prints a number if the host has no name for it.
    if (typeof value === 'number') return value === tcp
    return isWord(value) ? value === 'tcp' : undefined
  }
  if (meta && (key === 'nfproto' || key === 'protocol')) {
    return isWord(value) ? value === familyWords[packet.family][key] : undefined
  }
  // Packets between containers of the cluster are not translated.
  if (ct && key === 'status') return isWord(value) && /^[sd]nat$/.test(value) ? false : undefined
  if (ct && key === 'state') {
    return isWord(value) ? value === (packet.isReply ? 'established' : 'new') : undefined
  }
  const { protocol, field } = (payload ?? {}) as Fields
  if (other.has(protocol)) return false
  if (protocol !== 'ip' && protocol !== 'ip6') return undefined
  if ((protocol === 'ip') !== (packet.family === 4)) return false
  if (field === 'saddr') return isInside(value, packet.from)
  return field === 'daddr' ? isInside(value, packet.to) : undefined
}

const familyWords = {
  4: { nfproto: 'ipv4', protocol: 'ip' },
  6: { nfproto: 'ipv6', protocol: 'ip6' },
} as const

const tcp = 6

/** False for the name of a set. */
const isWord = (value: unknown): value is string =>
  typeof value === 'string' && !value.startsWith('@')

const other: ReadonlySet<unknown> = new Set(['udp', 'icmp', 'icmpv6', 'sctp', 'arp'])

function isNamed(name: string, value: unknown): boolean | undefined {
  if (!isWord(value)) return undefined
  return value.endsWith('*') ? name.startsWith(value.slice(0, -1)) : name === value
}

function isInside(value: unknown, address: Packet['from']): boolean | undefined {
  const { addr, len } = ((value as Fields | null)?.prefix ?? {}) as Fields
  if (addr !== undefined) {
    const prefix = parseInterface(`${addr}/${len}`)?.prefix
    return prefix && holds(prefix, address)
  }
  const single = typeof value === 'string' ? parseAddress(value) : undefined
  return single && single.text === address.text
}

/** Shortened, so that people can find the rule. */
function textOf(statement: Fields): string {
  const [name = ''] = Object.keys(statement)
  if (name === 'counter') return ''
  if (name !== 'match') {
    const target = (statement[name] as Fields | null)?.target
    return target === undefined ? name : `${name} ${target}`
  }
  const { op, left, right } = statement.match as { op: string; left: Fields; right: unknown }
  const of = (left.meta ?? left.payload ?? left.ct ?? {}) as Fields
  const what = [of.protocol, of.field ?? of.key].filter(Boolean).join(' ')
  return `${what}${op === '!=' ? ' !=' : ''} ${valueText(right)}`
}

/** Formats values such as `172.16.0.0/12` and `{ established, related }`. */
function valueText(value: unknown): string {
  const { prefix, set } = (value ?? {}) as { prefix?: Fields; set?: unknown }
  if (prefix) return `${prefix.addr}/${prefix.len}`
  const many = set ?? value
  if (Array.isArray(many)) return `{ ${many.map(valueText).join(', ')} }`
  return typeof many === 'string' ? many : JSON.stringify(many)
}
