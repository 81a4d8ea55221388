/**
 * Decides whether the operator's firewall denies routing. If it does, `openForward` must not admit strangers, which are
 * machines outside the cluster.
 */

import type { Family } from '../../../core/ip/address.ts'
import { type Prefix, parsePrefix } from '../../../core/ip/prefix.ts'
import { isInterfaceNameUsableInRules } from '../../../core/kernel/tables/table.ts'
import { hasDockerChains } from '../docker/bridges.ts'
import {
  type BaseChain,
  evaluateIgnoringUnknownRules,
  type FirewallFlow,
  sampleFlowOfStranger,
} from '../evaluate-chains.ts'
import { readSavedForwardingChange } from '../forward-policy/forwarding-change.ts'
import { hasStarlingPassChain } from '../forward-policy/pass-chain.ts'
import { policiesThatAdmitAnybody } from '../frontends/firewalld.ts'
import { doesUfwDenyRouting } from '../frontends/ufw.ts'
import { parseIptablesChains } from '../iptables-chains.ts'
import { parseIptablesTable } from '../iptables-variants.ts'

/** True if the operator's iptables rules deny routing. The DROP policy that Docker sets does not count. */
export function doesIptablesDenyRouting(saveOutput: string, family: Family): boolean {
  const filter = parseIptablesTable(saveOutput, 'filter')
  const [forward] = parseIptablesChains(saveOutput).filter(({ isOpenable }) => isOpenable)
  if (!forward) return false
  const flow = sampleFlowOfStranger(family)
  if (!drops(forward, flow)) return false
  const mayBeDockersPolicy = hasDockerChains(filter) || hasStarlingPassChain(filter)
  return (
    !mayBeDockersPolicy ||
    drops({ ...forward, policy: 'accept' }, flow) ||
    // The policy was DROP before Docker started.
    readSavedForwardingChange(family) === 'left-alone' ||
    hasOperatorsFirewall(saveOutput, family)
  )
}

/** True if the host has a firewall in iptables that denies by default, and so presumably wants FORWARD to drop. */
export function hasOperatorsFirewall(saveOutput: string, family: Family): boolean {
  const flow = { ...sampleFlowOfStranger(family), destinationKind: 'to this host' } as const
  return (
    doesUfwDenyRouting(parseIptablesTable(saveOutput, 'filter')) ||
    parseIptablesChains(saveOutput, ({ hook }) => hook === 'input').some((chain) =>
      drops(chain, flow),
    )
  )
}

/**
 * Returns iptables matches for the interfaces and sources from which firewalld's own configuration allows routing to
 * the bridge. Returns undefined if firewalld needs no help in refusing the others.
 *
 * It needs help if Docker's policy or ours admits anybody, because firewalld cannot tell the cluster from strangers.
 */
export function findSourcesThatFirewalldAdmits(
  forward: BaseChain,
  {
    bridge,
    links,
    subnet,
  }: Record<'bridge', string> & { links: readonly string[]; subnet: Prefix },
): string[] | undefined {
  if (!policiesThatAdmitAnybody.some((chain) => forward.tableChains.has(chain))) return undefined
  const tableChains = new Map(forward.tableChains)
  for (const name of policiesThatAdmitAnybody) tableChains.set(name, { name, rules: [] })
  const flow = { ...sampleFlowOfStranger(subnet.family), to: subnet, oif: bridge }
  const passes = (part: Partial<FirewallFlow>) =>
    !drops({ ...forward, tableChains }, { ...flow, ...part })
  const candidates = links.filter((link) => link !== bridge && isInterfaceNameUsableInRules(link))
  const closedLinks = ['', ...candidates].filter((iif) => !passes({ iif }))
  if (closedLinks.length === 0) return undefined
  const sources = sourcesNamedIn(forward).filter(
    (from) => from.family === subnet.family && closedLinks.every((iif) => passes({ from, iif })),
  )
  return [
    ...sources.map(({ text, length }) => (length === 0 ? '' : `-s ${text} `)),
    ...candidates.filter((link) => !closedLinks.includes(link)).map((link) => `-i ${link} `),
  ]
}

function sourcesNamedIn({ tableChains }: BaseChain): Prefix[] {
  const texts = [...tableChains.values()]
    .flatMap(({ rules }) => rules)
    .flatMap(({ text }) => / ip6? saddr ([\da-f.:/]+)/.exec(text)?.[1] ?? [])
  return [...new Set(texts)].flatMap(
    (text) => parsePrefix(text) ?? parsePrefix(`${text}/${text.includes(':') ? 128 : 32}`) ?? [],
  )
}

const drops = (chain: BaseChain, flow: FirewallFlow): boolean =>
  evaluateIgnoringUnknownRules(chain, flow).type === 'drop'
