/** Writes a ruleset in the language of each firewall. ufw and firewalld get what they can express of it. */

import type { Family } from '../../../src/core/ip/address.ts'
import { families, nftKeywordByFamily } from '../../../src/core/kernel/tables/table.ts'
import { inFamily } from './network.ts'
import { type Match, type Rule, type Ruleset, sets } from './rulesets.ts'

/** Returns the input for `ipset restore`. */
export const formatIpsets = (): string =>
  families
    .flatMap((v) =>
      Object.entries(sets).flatMap(([name, elements]) => [
        `create ${name}${v} hash:net family ${v === 4 ? 'inet' : 'inet6'}\n`,
        ...elements.map((each) => `add ${name}${v} ${inFamily(each, v)}\n`),
      ]),
    )
    .join('')

/** Returns the lines for `iptables-restore` that append `rules` to `chain`. */
export function iptablesLines(chain: string, rules: readonly Rule[], family: Family): string[] {
  const format = ({ field, value, isNegated }: Match): string => {
    const not = isNegated ? '! ' : ''
    const [protocol, port] = value.split('/')
    if (field === 'from' || field === 'to')
      return `${not}${field === 'from' ? '-s' : '-d'} ${inFamily(value, family)}`
    return {
      iif: `${not}-i ${value}`,
      oif: `${not}-o ${value}`,
      port: `-p ${protocol} -m ${protocol} ${not}--dport ${port}`,
      state: `-m conntrack --ctstate ${value.toUpperCase()}`,
      mark: `-m mark ${not}--mark ${value}`,
      fromSet: `-m set ${not}--match-set ${value}${family} src`,
      toSet: `-m set ${not}--match-set ${value}${family} dst`,
    }[field]
  }
  return rules.flatMap(({ matches, verdict }, at) => {
    const append = (target: string) => `-A ${chain} ${matches.map(format).join(' ')} -j ${target}`
    if (typeof verdict === 'string') return append(verdict.toUpperCase())
    const own = `${chain}_${at}`
    return [`:${own} -`, ...iptablesLines(own, verdict, family), append(own)]
  })
}

export const logdropLines = [
  ':LOGDROP -',
  '-A LOGDROP -m limit --limit 1/hour -j LOG',
  '-A LOGDROP -j DROP',
]

export function formatIptables(ruleset: Ruleset, family: Family): string {
  const { refusal, isNested, output } = ruleset
  const rejects = ['-p tcp -j REJECT --reject-with tcp-reset', '-p udp -j REJECT', '-j REJECT']
  return [
    '*filter',
    `:FORWARD ${refusal === 'policy' ? 'DROP' : 'ACCEPT'}`,
    `:OUTPUT ${output?.refuses ? 'DROP' : 'ACCEPT'}`,
    ...logdropLines,
    ...iptablesLines('OUTPUT', output?.rules ?? [], family),
    ...iptablesLines('FORWARD', forwardRulesOf(ruleset), family),
    ...(refusal === 'each protocol' ? rejects : []).map(
      (rule) => `-A FORWARD${isNested ? '_0' : ''} ${rule}`,
    ),
    'COMMIT\n',
  ].join('\n')
}

export function formatNftables(ruleset: Ruleset): string {
  const { refusal, output } = ruleset
  const format = ({ field, value, isNegated }: Match, v: Family): string => {
    const not = isNegated ? '!= ' : ''
    const ip = nftKeywordByFamily[v]
    const [protocol, port] = value.split('/')
    if (field === 'from' || field === 'to')
      return `${ip} ${field === 'from' ? 'saddr' : 'daddr'} ${not}${inFamily(value, v)}`
    return {
      iif: `iifname ${not}${value}`,
      oif: `oifname ${not}${value}`,
      port: `${protocol} dport ${not}${port}`,
      state: `ct state ${value}`,
      mark: `meta mark ${not}${value}`,
      fromSet: `${ip} saddr ${not}@${value}${v}`,
      toSet: `${ip} daddr ${not}@${value}${v}`,
    }[field]
  }
  const linesOf = (chain: string, rules: readonly Rule[]): string[] =>
    rules.flatMap(({ matches, verdict }, at) => {
      const conditions = new Set(
        families.map((v) => matches.map((each) => format(each, v)).join(' ')),
      )
      const append = (target: string) =>
        [...conditions].map((each) => `add rule inet own ${chain} ${each} ${target}`)
      if (typeof verdict === 'string')
        return append(verdict === 'logdrop' ? 'jump logdrop' : verdict)
      const own = `${chain}_${at}`
      return [`add chain inet own ${own}`, ...linesOf(own, verdict), ...append(`jump ${own}`)]
    })
  const rejects = ['meta l4proto tcp reject with tcp reset', 'reject']
  return [
    'table inet own {',
    ...families.flatMap((v) =>
      Object.entries(sets).map(
        ([name, elements]) =>
          `set ${name}${v} { type ipv${v}_addr; flags interval; elements = { ${elements.map((each) => inFamily(each, v))} }; }`,
      ),
    ),
    'chain logdrop { limit rate 1/hour log; counter drop; }',
    `chain routed { type filter hook forward priority 0; policy ${refusal === 'policy' ? 'drop' : 'accept'}; }`,
    `chain sent { type filter hook output priority 0; policy ${output?.refuses ? 'drop' : 'accept'}; }`,
    '}',
    ...linesOf('sent', output?.rules ?? []),
    ...linesOf('routed', forwardRulesOf(ruleset)),
    ...(refusal === 'each protocol' ? rejects : []).map(
      (rule) => `add rule inet own routed ${rule}`,
    ),
    '',
  ].join('\n')
}

function forwardRulesOf({ rules, refusal, isNested }: Ruleset): readonly Rule[] {
  const all = [...rules]
  if (refusal === 'new') all.push({ matches: [{ field: 'state', value: 'new' }], verdict: 'drop' })
  if (refusal === 'drop' || refusal === 'reject' || refusal === 'logdrop')
    all.push({ matches: [], verdict: refusal })
  return isNested ? [{ matches: [], verdict: all }] : all
}

type SimpleRule = Partial<Record<Match['field'], string>> & {
  verdict: 'accept' | 'drop' | 'reject'
}

/** Leaves out negations, states, marks and own chains. */
const simpleRulesOf = ({ rules }: Pick<Ruleset, 'rules'>): SimpleRule[] =>
  rules.flatMap(({ matches, verdict }) => {
    const plain = matches.filter(
      ({ field, isNegated }) => field !== 'state' && field !== 'mark' && !isNegated,
    )
    if (plain.length === 0 || typeof verdict !== 'string') return []
    return {
      ...Object.fromEntries(plain.map(({ field, value }) => [field, value])),
      verdict: verdict === 'accept' || verdict === 'reject' ? verdict : 'drop',
    }
  })

export function formatUfwRules(ruleset: Ruleset): string {
  const commands = [
    ...simpleRulesOf(ruleset).map((rule) => ({ ...rule, isRouted: true })),
    ...simpleRulesOf(ruleset.output ?? { rules: [] }).map((rule) => ({ ...rule, isRouted: false })),
  ]
    .filter(({ fromSet, toSet }) => !fromSet && !toSet)
    .flatMap(({ iif, oif, from, to, port, verdict, isRouted }) =>
      families.map((v) =>
        [
          isRouted ? 'ufw route' : 'ufw',
          { accept: 'allow', drop: 'deny', reject: 'reject' }[verdict],
          iif && `in on ${iif}`,
          oif ? `out on ${oif}` : isRouted ? '' : 'out',
          `from ${from ? inFamily(from, v) : 'any'} to ${to ? inFamily(to, v) : 'any'}`,
          port?.replace(/(.*)\/(.*)/, 'port $2 proto $1'),
        ].join(' '),
      ),
    )
  return [...new Set(commands)].join('\n')
}

/**
 * Returns firewalld's files, by their path in /etc/firewalld. A rule with only an interface or a source binds it to a
 * zone, and the others become a policy. Without a refusal, the bridge is trusted, like that of a runtime's own network.
 */
export function formatFirewalld(ruleset: Ruleset): Map<string, string> {
  const zoneNames = { accept: 'trusted', drop: 'drop', reject: 'internal' } as const
  const bindings = new Map<string, string>()
  const richRules: string[] = []
  for (const { iif, from, fromSet, to, port, verdict } of simpleRulesOf(ruleset)) {
    for (const v of families) {
      const source = fromSet
        ? `<source ipset="${fromSet}${v}"/>`
        : from && `<source address="${inFamily(from, v)}"/>`
      const parts = [
        to && `<destination address="${inFamily(to, v)}"/>`,
        port?.replace(/(.*)\/(.*)/, '<port protocol="$1" port="$2"/>'),
      ].join('')
      const isOfContainers = iif === 'starling0' || /^10\.(48\.0|0\.0\.0)/.test(from ?? '')
      if (parts)
        richRules.push(`<rule family="ipv${v}">${source ?? ''}${parts}<${verdict}/></rule>`)
      else if ((source || iif) && !isOfContainers)
        bindings.set(source || `<interface name="${iif}"/>`, zoneNames[verdict])
    }
  }
  const bridge = '<interface name="starling0"/>'
  if (ruleset.refusal === 'none') bindings.set(bridge, 'trusted')
  if (ruleset.docker) bindings.set(bridge, 'docker').set('<interface name="docker0"/>', 'docker')
  const targets = { trusted: 'ACCEPT', drop: 'DROP', internal: '', docker: 'ACCEPT' }
  const files = new Map<string, string>()
  for (const [zone, target] of Object.entries(targets)) {
    const own = [...bindings].flatMap(([binding, name]) => (name === zone ? binding : []))
    files.set(`zones/${zone}.xml`, `<zone${target && ` target="${target}"`}>${own.join('')}</zone>`)
  }
  const policy = (attributes: string, egress: string, body = '') =>
    `<policy ${attributes}><ingress-zone name="ANY"/><egress-zone name="${egress}"/>${body}</policy>`
  files.set(
    'policies/theirs.xml',
    policy('target="CONTINUE"', 'ANY', [...new Set(richRules)].join('')),
  )
  if (ruleset.docker && ruleset.docker !== '20.10')
    files.set('policies/docker-forwarding.xml', policy('target="ACCEPT"', 'docker'))
  for (const v of families)
    for (const [name, elements] of Object.entries(sets)) {
      const entries = elements.map((each) => `<entry>${inFamily(each, v)}</entry>`).join('')
      const family = `<option name="family" value="${v === 4 ? 'inet' : 'inet6'}"/>`
      files.set(`ipsets/${name}${v}.xml`, `<ipset type="hash:net">${family}${entries}</ipset>`)
    }
  return files
}
