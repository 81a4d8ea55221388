/**
 * Finds whom the operator's zones admit to the containers, where firewalld itself would admit anybody.
 *
 * The result only exempts packets from a drop of ours. firewalld still judges them, and whoever is in doubt stays out.
 */

import { contains, type Prefix, parsePrefix, prefix } from '../../../core/ip/prefix.ts'
import type { DesiredForwardRules } from '../../../core/kernel/resources.ts'
import type { AdmittedSources, FirewalldLimits } from '../../../core/kernel/tables/forward.ts'
import { isInterfaceNameUsableInRules } from '../../../core/kernel/tables/table.ts'
import { isNamedByDocker } from '../docker/bridges.ts'
import { type BaseChain, evaluateChains, parseRuleAddress } from '../evaluate-chains.ts'
import { findOperatorsAcceptRules } from '../forward-policy/operators-firewall.ts'
import { chainOfPolicy, clusterPolicyName } from '../frontends/firewalld.ts'
import { firewalldTableName } from '../nft-chains.ts'
import { withoutAgents } from './own-chains.ts'
import type { FirewallSnapshot } from './snapshot.ts'

/** Docker's policy, and `starling-in`, which a host may still have. To overlook either would open the host. */
const policiesThatAdmitAnybody = ['docker-forwarding', 'starling-in'].map(chainOfPolicy)

/** Each named source costs up to 256 evaluations for each interface. */
const namedSourcesMax = 32

/** Returns undefined if firewalld does not run. */
export function findFirewalldLimits(
  { bridge, links, uplinks, subnets }: DesiredForwardRules,
  { nftTables, iptables }: FirewallSnapshot,
): FirewalldLimits | undefined {
  const found = nftTables
    .get(`inet ${firewalldTableName}`)
    ?.baseChains.find(({ hook }) => hook === 'forward')
  if (!found) return undefined
  const whole = withoutAgents(found)
  const tableChains = new Map(whole.tableChains)
  for (const name of policiesThatAdmitAnybody) tableChains.set(name, { name, rules: [] })
  const forward = { ...whole, tableChains }
  const named = sourcesNamedIn(forward).slice(0, namedSourcesMax)
  const admittedOn = (link: string | undefined, to: Prefix, from: Prefix): Prefix[] => {
    const flow = { family: to.family, from, to, oif: bridge, isReply: false }
    const verdicts = (['tcp', 'udp'] as const).map(
      (protocol) =>
        evaluateChains([forward], { ...flow, protocol, ...(link && { iif: link }) }).verdict,
    )
    if (verdicts.every((verdict) => verdict === 'pass')) return [from]
    const isMixed = named.some((each) => each.length > from.length && contains(from, each))
    if (verdicts.includes('drop') || !isMixed) return []
    return [from.first, from.last].flatMap((value) =>
      admittedOn(link, to, prefix(from.family, value, from.length + 1)),
    )
  }
  const candidates = [...new Set([...links, ...uplinks])].filter(
    (link) => link !== bridge && !isNamedByDocker(link) && isInterfaceNameUsableInRules(link),
  )
  const admitted = subnets.flatMap((subnet): AdmittedSources[] => {
    const anybody = prefix(subnet.family, 0n, 0)
    const anywhere = admittedOn(undefined, subnet, anybody)
    const byLink = candidates.flatMap((link) =>
      admittedOn(link, subnet, anybody)
        .filter((from) => !anywhere.some((each) => contains(each, from)))
        .map((from) => ({ link, from })),
    )
    return [...anywhere.map((from) => ({ from })), ...byLink]
  })
  const admitsAnybody = policiesThatAdmitAnybody.some((name) => whole.tableChains.has(name))
  return {
    acceptsStandIns: tableChains.has(chainOfPolicy(clusterPolicyName)),
    admitsAnybody,
    admitted,
    leftToIptables: (admitsAnybody ? iptables : []).flatMap(({ family, filter }) =>
      findOperatorsAcceptRules(filter, ['FORWARD', 'DOCKER-USER'])
        .filter((rule) => !/state (?!\S*NEW)/.test(rule))
        .map((rule) => ({
          link: /(?<!! )-i ([\w.@-]+) /.exec(rule)?.[1],
          from: parsePrefix(/(?<!! )-s (\S+)/.exec(rule)?.[1] ?? '') ?? prefix(family, 0n, 0),
        })),
    ),
  }
}

/** Stands in for `findFirewalldLimits` if firewalld's rules cannot be read. The names of its chains show its policies. */
export function assumeStrictestLimits(
  { opens }: DesiredForwardRules,
  { nftChains, failures }: FirewallSnapshot,
): FirewalldLimits | undefined {
  if (!opens || failures.length === 0) return undefined
  const has = (chain: string) =>
    nftChains.some(({ table, name }) => table === firewalldTableName && name === chain)
  const acceptsStandIns = has(chainOfPolicy(clusterPolicyName))
  const admitsAnybody = policiesThatAdmitAnybody.some(has)
  if (!acceptsStandIns && !admitsAnybody) return undefined
  return { acceptsStandIns, admitsAnybody, admitted: [], leftToIptables: [] }
}

function sourcesNamedIn({ tableChains }: BaseChain): Prefix[] {
  const texts = [...tableChains.values()]
    .filter(({ name }) => /^filter_(FORWARD|FWD)/.test(name) && !name.includes(clusterPolicyName))
    .flatMap(({ rules }) => rules)
    .flatMap(({ text }) => / ip6? saddr ([\da-f.:/]+)/.exec(text)?.[1] ?? [])
  return [...new Set(texts)].flatMap((text) => parseRuleAddress(text) ?? [])
}
