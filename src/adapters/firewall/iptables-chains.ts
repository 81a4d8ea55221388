/** Parses the output of `iptables-save`, and extracts the chains that may drop packets. */

import { parseIptablesTable } from './iptables-variants.ts'
import {
  type BaseChain,
  conntrackStateOf,
  type FirewallChain,
  type FirewallFlow,
  type FirewallRule,
  isOnForwardingPath,
  matchesKernelAddressType,
  matchesRuleAddress,
  type RuleAction,
  threeValuedAnd,
  threeValuedOr,
} from './verdict.ts'

/** The built-in chains that can drop packets, as table, chain, hook and priority, in the kernel's order. */
const builtInChains = [
  ['raw', 'PREROUTING', 'prerouting', -300],
  ['mangle', 'PREROUTING', 'prerouting', -150],
  ['mangle', 'INPUT', 'input', -150],
  ['filter', 'INPUT', 'input', 0],
  ['mangle', 'FORWARD', 'forward', -150],
  ['filter', 'FORWARD', 'forward', 0],
  ['security', 'FORWARD', 'forward', 50],
  ['raw', 'OUTPUT', 'output', -300],
  ['mangle', 'OUTPUT', 'output', -150],
  ['filter', 'OUTPUT', 'output', 0],
  ['mangle', 'POSTROUTING', 'postrouting', -150],
] as const

/**
 * True if this nftables base chain is an iptables built-in chain. iptables ignores other base chains, even in its own
 * tables.
 */
export const isBuiltInIptablesChain = (chain: {
  readonly table: string
  readonly name: string
  readonly hook: string
  readonly priority: number
}): boolean =>
  builtInChains.some(
    ([table, name, hook, priority]) =>
      chain.table === table &&
      chain.name === name &&
      chain.hook === hook &&
      chain.priority === priority,
  )

export const parseIptablesChains = (
  saveOutput: string,
  isWanted = isOnForwardingPath,
): BaseChain[] =>
  builtInChains.flatMap(([table, chain, hook]): BaseChain[] => {
    if (!isWanted({ hook })) return []
    const { chains, rules } = parseIptablesTable(saveOutput, table)
    const rulesOf = (name: string) =>
      (rules.get(name) ?? []).map((rule) => createLazyRule(name, rule))
    const given = chains.get(chain)
    if (given === undefined) return []
    const tableChains = new Map<string, FirewallChain>(
      [...chains.keys()].map((name) => [name, { name, rules: rulesOf(name) }]),
    )
    return [
      {
        name: `${chain} (iptables, table ${table})`,
        hook,
        isOpenable: table === 'filter',
        policy: given === 'DROP' ? 'drop' : 'accept',
        rules: rulesOf(chain),
        tableChains,
      },
    ]
  })

/** Creates a rule that is parsed lazily, because evaluation never reaches most rules of a large firewall. */
function createLazyRule(chain: string, text: string): FirewallRule {
  let parsed: ParsedRule | undefined
  const read = () => {
    parsed ??= parseRule(chain, text)
    return parsed
  }
  return {
    text: `iptables -A ${chain} ${text}`,
    matches: (packet) => threeValuedAnd(read().conditions.map((condition) => condition(packet))),
    readsConntrack: /-m (conn|state|helper)/.test(text),
    get action() {
      return read().action
    },
  }
}

type Condition = (packet: FirewallFlow) => boolean | undefined

interface ParsedRule {
  readonly conditions: readonly Condition[]
  readonly action: RuleAction
}

const unknownCondition: Condition = () => undefined
const neverMatches: Condition = () => false

function parseRule(chain: string, text: string): ParsedRule {
  const words = text.match(/"(?:[^"\\]|\\.)*"|\S+/g) ?? []
  // Treat a rule that requires kube-proxy's mark as never matching. Only Kubernetes Service traffic has that mark, and
  // we evaluate direct traffic between containers.
  const needsKubeMark = chain.startsWith('KUBE-') && text.includes('-m mark --mark ')
  const conditions: Condition[] = needsKubeMark ? [neverMatches] : []
  let action: RuleAction = { type: 'pass-on' }
  let isNegated = false
  for (let at = 0; at < words.length; at += 1) {
    const word = words[at] ?? ''
    const value = words[at + 1] ?? ''
    if (word === '!') {
      isNegated = true
      continue
    }
    const condition = parseCondition(word, words.slice(at + 1))
    if (word === '-j' || word === '-g') {
      action = parseAction(word, value)
      // The remaining words are options of the target.
      break
    }
    if (condition !== undefined) conditions.push(isNegated ? negated(condition) : condition)
    if (optionsWithValue.has(word)) at += word === '--tcp-flags' ? 2 : 1
    isNegated = false
  }
  return { conditions, action }
}

/** The supported iptables options that take a value. Each is either evaluated or safe to ignore. */
const optionsWithValue: ReadonlySet<string> = new Set([
  ...['-i', '-o', '-s', '-d', '-m', '--comment', '--ctstate', '--state', '-p'],
  ...['--dport', '--dports', '--src-type', '--dst-type', '--tcp-flags'],
])

/**
 * Converts an iptables option into a test on a packet. Returns undefined if the option does not restrict which packets
 * match.
 */
function parseCondition(option: string, rest: readonly string[]): Condition | undefined {
  const [value = '', second = ''] = rest
  switch (option) {
    case '-i':
      return ({ iif }) => matchesInterfaceName(iif, value)
    case '-o':
      return ({ oif }) => matchesInterfaceName(oif, value)
    case '-s':
      return ({ from }) => matchesRuleAddress(value, from)
    case '-d':
      return ({ to }) => matchesRuleAddress(value, to)
    case '--ctstate':
    case '--state':
      return (flow) => value.toLowerCase().split(',').includes(conntrackStateOf(flow))
    case '-p':
      return ({ protocol = 'tcp' }) => value === protocol || value === 'all'
    case '--dport':
    case '--dports':
      return ({ port }) => (port === undefined ? undefined : isPortInRanges(port, value))
    case '--src-type':
    case '--dst-type':
      // With `--limit-iface-in` or `--limit-iface-out`, the address type depends on the interface, so the result is
      // unknown.
      if (rest.some((each) => each.startsWith('--limit-iface'))) return unknownCondition
      return (flow) =>
        threeValuedOr(
          value
            .toLowerCase()
            .split(',')
            .map((type) =>
              matchesKernelAddressType(flow, option === '--src-type' ? 'from' : 'to', type),
            ),
        )
    case '--tcp-flags':
      // In `--tcp-flags MASK SET`, `value` is MASK and `second` is SET. Match them against a connection's first
      // packet, which has only the SYN flag. For a reply packet, the result is unknown.
      return ({ isReply }) =>
        isReply ? undefined : second === (value.includes('SYN') ? 'SYN' : 'NONE')
    case '-m':
      // `-m rt` matches an IPv6 routing header, which the packets that we evaluate never have.
      if (value === 'rt') return neverMatches
      return supportedMatchModules.has(value) ? undefined : unknownCondition
    case '--comment':
      return undefined
    default:
      return unknownCondition
  }
}

/** The iptables match modules (`-m NAME`) whose options this parser supports. */
const supportedMatchModules: ReadonlySet<string> = new Set([
  'addrtype',
  'comment',
  'conntrack',
  'state',
  'tcp',
  'udp',
  'multiport',
])

const negated =
  (condition: Condition): Condition =>
  (packet) => {
    const is = condition(packet)
    return is === undefined ? undefined : !is
  }

function matchesInterfaceName(name: string | undefined, wanted: string): boolean | undefined {
  if (name === undefined) return undefined
  return wanted.endsWith('+') ? name.startsWith(wanted.slice(0, -1)) : name === wanted
}

const isPortInRanges = (port: number, ranges: string): boolean =>
  ranges.split(',').some((range) => {
    const [first = 0, last = first] = range.split(':').map(Number)
    return first <= port && port <= last
  })

/** Non-terminating targets: evaluation continues with the next rule. */
const nonTerminatingTargets: ReadonlySet<string> = new Set([
  ...['LOG', 'NFLOG', 'MARK', 'CONNMARK', 'TCPMSS', 'TOS', 'DSCP', 'CT', 'NOTRACK', 'CLASSIFY'],
])
const terminatingTargets: ReadonlyMap<string, RuleAction> = new Map([
  ['ACCEPT', { type: 'accept' }],
  ['DROP', { type: 'drop' }],
  ['REJECT', { type: 'drop' }],
  ['RETURN', { type: 'return' }],
  ['NFQUEUE', { type: 'unknown' }],
])

function parseAction(word: string, target: string): RuleAction {
  if (word === '-g') return { type: 'goto', chain: target }
  if (nonTerminatingTargets.has(target)) return { type: 'pass-on' }
  return terminatingTargets.get(target) ?? { type: 'jump', chain: target }
}
