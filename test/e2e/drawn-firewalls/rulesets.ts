/** Draws the rulesets that operators write, apart from the language of any firewall. */

import { fc } from '../../seed.ts'

export interface Match {
  readonly field: 'iif' | 'oif' | 'from' | 'to' | 'port' | 'state' | 'mark' | 'fromSet' | 'toSet'
  /** Addresses are given for IPv4, and stand for their IPv6 twins too. */
  readonly value: string
  readonly isNegated?: boolean
}

export interface Rule {
  readonly matches: readonly Match[]
  /** `logdrop` is a chain that logs and drops. A list is a chain of its own. */
  readonly verdict: 'accept' | 'drop' | 'reject' | 'logdrop' | 'return' | readonly Rule[]
}

export interface Ruleset {
  readonly firewall:
    | 'iptables'
    | 'iptables-legacy'
    | 'nftables'
    | 'ufw'
    | 'firewalld'
    | 'unlocked firewalld'
  readonly rules: readonly Rule[]
  /** How the firewall refuses what no rule has decided. */
  readonly refusal: 'none' | 'policy' | 'drop' | 'reject' | 'logdrop' | 'new' | 'each protocol'
  /** True if the forward chain only jumps to a chain with all the rules. */
  readonly isNested?: boolean
  /** The rules for the host's own packets. firewalld has none. */
  readonly output?: { readonly rules: readonly Rule[]; readonly refuses: boolean } | undefined
  readonly docker?: '20.10' | '28' | '28, old network' | 'nftables' | undefined
  readonly dockerUser?: readonly Rule[]
  readonly allowFrom?: readonly string[] | undefined
  /** True for the nft and iptables of this machine, instead of those of Debian testing. */
  readonly hasOldPrograms?: boolean
}

/** The elements of the operator's sets, by name. */
export const sets = {
  banned: ['10.0.1.50/32', '203.0.113.0/24'],
  staff: ['10.0.2.0/24', '10.0.1.51/32'],
} as const

export const services = ['tcp/80', 'tcp/25', 'udp/53'] as const

const prefixes = [
  ...['10.0.1.50/32', '10.0.1.0/24', '10.0.2.0/24', '10.0.9.0/24', '203.0.113.0/24'],
  ...['10.0.0.0/8', '10.48.0.0/16', '10.48.0.9/32', '10.48.77.0/24'],
]
const links = ['eth0', 'eth0', 'eth1', 'wg0', 'starling0']
const rarely = fc.constantFrom(false, false, false, false, true)

const matchOn = (field: Match['field'], values: readonly string[]): fc.Arbitrary<Match> =>
  fc.record({
    field: fc.constant(field),
    value: fc.constantFrom(...values),
    isNegated: field === 'state' ? fc.constant(false) : rarely,
  })

const matches = fc.uniqueArray(
  fc.oneof(
    matchOn('iif', links),
    matchOn('oif', links),
    matchOn('from', prefixes),
    matchOn('to', prefixes),
    matchOn('port', services),
    fc.oneof(matchOn('state', ['new']), matchOn('mark', ['0', '1'])),
    fc.oneof(matchOn('fromSet', Object.keys(sets)), matchOn('toSet', Object.keys(sets))),
  ),
  { minLength: 1, maxLength: 2, selector: ({ field }) => field },
)

const verdicts = ['accept', 'accept', 'drop', 'reject', 'logdrop'] as const
const plainRule = fc.record({ matches, verdict: fc.constantFrom(...verdicts, 'return') })
const lastRule = fc.record({ matches: fc.constant([]), verdict: fc.constantFrom(...verdicts) })
const ownChain = fc.record({
  matches,
  verdict: fc.array(plainRule, { minLength: 1, maxLength: 3 }),
})
const rule = fc.oneof(
  { arbitrary: fc.record({ matches, verdict: fc.constantFrom(...verdicts) }), weight: 5 },
  ownChain,
)
const outputRule = fc.record({
  matches: fc.uniqueArray(
    fc.oneof(
      matchOn('oif', ['eth0', 'eth1', 'wg0']),
      matchOn('to', prefixes),
      matchOn('port', services),
      matchOn('toSet', Object.keys(sets)),
    ),
    { minLength: 1, maxLength: 2, selector: ({ field }) => field },
  ),
  verdict: fc.constantFrom(...verdicts),
})
const established: Rule = {
  matches: [{ field: 'state', value: 'related,established' }],
  verdict: 'accept',
}

const ruleset: fc.Arbitrary<Omit<Ruleset, 'firewall'>> = fc.record({
  rules: fc
    .tuple(fc.boolean(), fc.array(rule, { maxLength: 5 }))
    .map(([isStateful, rules]) => (isStateful ? [established, ...rules] : rules)),
  refusal: fc.constantFrom(
    'none',
    'none',
    'none',
    'policy',
    'policy',
    'drop',
    'reject',
    'logdrop',
    'new',
    'each protocol',
  ),
  isNested: rarely,
  output: fc.option(
    fc.record({ rules: fc.array(outputRule, { maxLength: 3 }), refuses: fc.boolean() }),
    { nil: undefined, freq: 2 },
  ),
  docker: fc.option(fc.constantFrom('20.10', '28', '28', '28, old network', 'nftables'), {
    nil: undefined,
    freq: 2,
  }),
  dockerUser: fc.oneof(
    fc.constant([]),
    fc
      .tuple(fc.array(plainRule, { maxLength: 2 }), fc.array(lastRule, { maxLength: 1 }))
      .map((parts) => parts.flat()),
  ),
  allowFrom: fc.constantFrom(
    undefined,
    undefined,
    undefined,
    undefined,
    [],
    ['10.0.9.0/24'],
    ['10.0.1.0/24'],
  ),
  hasOldPrograms: fc.boolean(),
})

/** The firewalls of any twenty rulesets in a row. ufw and firewalld are rarer, because each takes seconds. */
const firewalls: readonly Ruleset['firewall'][] = [
  ...Array.from({ length: 7 }, () => ['iptables', 'nftables'] as const).flat(),
  ...(['iptables-legacy', 'iptables', 'ufw', 'ufw', 'firewalld', 'unlocked firewalld'] as const),
]

export const drawRulesets = (count: number): Ruleset[] =>
  fc
    .sample(ruleset, { numRuns: count, unbiased: true })
    .map((drawn, at) => ({ ...drawn, firewall: firewalls[at % firewalls.length] ?? 'iptables' }))

/** True for a rule that may stop all of the containers' connections without naming an address, port or way out. */
export const isBlanket = ({ matches, verdict }: Rule): boolean =>
  verdict !== 'accept' &&
  matches.every(
    ({ field, value, isNegated }) =>
      field === 'state' || (field === 'iif' && isNegated && value !== 'starling0'),
  )

/** Returns the ruleset without its blanket refusals. */
export function withoutBlankets(whole: Ruleset): Ruleset {
  const strip = (rules: readonly Rule[]): Rule[] =>
    rules.flatMap((each) => {
      if (!isBlanket(each) || each.verdict === 'return') return each
      return typeof each.verdict === 'string' ? [] : { ...each, verdict: strip(each.verdict) }
    })
  return {
    ...whole,
    refusal: 'none',
    rules: strip(whole.rules),
    dockerUser: strip(whole.dockerUser ?? []),
  }
}
