/** Finds what other programs' rules block, and whether tunnel packets can skip conntrack. */

import type { Family } from '../../core/ip/address.ts'
import { type Prefix, prefix } from '../../core/ip/prefix.ts'
import type { FirewallRefusalsByKind } from '../../core/kernel/firewall-needs.ts'
import type {
  BlockingFirewallRule,
  FirewallSurveyFindings,
  FirewallSurveyRequest,
} from '../../core/kernel/resources.ts'
import { findProtectingRules } from './docker/protection.ts'
import {
  type BaseChain,
  type ChainsByFamily,
  evaluateChains,
  type FirewallChain,
  type FirewallFlow,
  isOnForwardingPath,
} from './evaluate-chains.ts'
import { findFilteringRules } from './filtering-rules.ts'
import { formatStep, planOpenings } from './frontends/plan-openings.ts'
import type { HostFirewallRulesCache } from './host-firewall-rules-cache.ts'
import { findRefusals } from './refusals.ts'

export async function surveyHostFirewall(
  rules: HostFirewallRulesCache,
  request: FirewallSurveyRequest,
): Promise<FirewallSurveyFindings> {
  const { site, outer } = request
  const chainsByFamily = new Map<Family, readonly BaseChain[]>()
  for (const { family } of [
    ...site.pools,
    ...outer,
    ...(site.uplink ? [site.uplink.address] : []),
  ]) {
    const chains = await rules.chains(family)
    if (chains) chainsByFamily.set(family, chains)
  }
  const findings = analyseFirewall(chainsByFamily, request)
  return rules.isCurrent ? findings : { ...findings, untracked: [] }
}

/** A family whose rules could not be read is missing from `chainsByFamily`. */
export function analyseFirewall(
  chainsByFamily: ChainsByFamily,
  request: FirewallSurveyRequest,
): FirewallSurveyFindings {
  const { site, links, outer, relay, isAlone = false, remoteSubnets = [] } = request
  const { pools, subnets, bridge } = site
  let blockage: BlockingFirewallRule | undefined
  for (const pool of pools) {
    const chains = chainsByFamily.get(pool.family) ?? []
    const own = subnets.find(({ family }) => family === pool.family)
    const remotes = remoteSubnets.filter(({ family }) => family === pool.family)
    for (const link of links) {
      // A rule may name the other hosts' subnets, or exempt this host's, and so match only a part of the pool.
      const byRemote = (own && link !== bridge ? remotes : []).map((remote) =>
        findRuleBlockingForwarding(chains, { pool, own, remote, bridge, link }),
      )
      blockage ??= findRuleBlockingForwarding(chains, { pool, bridge, link, isAlone })
      if (byRemote.every(Boolean)) blockage ??= byRemote[0]
    }
    const ofRelay =
      relay && findRuleBlockingForwarding(chains, { pool, bridge: relay, link: relay })
    if (ofRelay) blockage ??= { ...ofRelay, bridge: relay }
  }
  return {
    blockage,
    untracked: outer.filter(({ family, port }) => {
      const chains = chainsByFamily.get(family)
      return chains && !isConntrackNeededForTunnel(chains, family, port)
    }),
    refusals: findCertainRefusals(chainsByFamily, request),
    filteringRules: findFilteringRules(chainsByFamily, request).filter(
      (rule) => rule !== blockage?.rule,
    ),
    dockerRules: subnets.flatMap((subnet) =>
      findProtectingRules(chainsByFamily.get(subnet.family) ?? [], { bridge, subnet }),
    ),
  }
}

function findCertainRefusals(
  chainsByFamily: ChainsByFamily,
  { needs, site }: FirewallSurveyRequest,
): FirewallRefusalsByKind {
  const certain = findRefusals(chainsByFamily, needs, site).filter(({ isCertain }) => isCertain)
  const byKind: FirewallRefusalsByKind = {}
  for (const { need, flow, rule } of certain) {
    if (byKind[need.kind]) continue
    const own = certain.filter((each) => each.need.kind === need.kind)
    byKind[need.kind] = {
      needs: [...new Set(own.map((each) => each.need))],
      family: flow.family,
      rule,
      commands: planOpenings(own, site).flatMap(({ steps }) => steps.map(formatStep)),
    }
  }
  return byKind
}

interface Passage {
  readonly pool: Prefix
  readonly own?: Prefix | undefined
  readonly remote?: Prefix
  readonly bridge: string
  readonly link: string
  readonly isAlone?: boolean
}

/**
 * Finds a chain that accidentally drops all new connections in one direction, either to or from containers.
 *
 * If the chain filters the other direction by port or address, the drop looks deliberate and is not reported. Only TCP
 * and UDP are tested, because ufw lets pings through by default. While the host is alone, only connections from its
 * containers matter.
 */
export function findRuleBlockingForwarding(
  chains: readonly BaseChain[],
  { pool, own = pool, remote = pool, bridge, link, isAlone }: Passage,
): BlockingFirewallRule | undefined {
  const flow = { family: pool.family, isReply: false, mark: 'early' } as const
  const verdictOf = (chain: BaseChain, links: typeof out) => {
    const tcp = evaluateChains([chain], { ...flow, ...links })
    const udp = evaluateChains([chain], { ...flow, ...links, protocol: 'udp' })
    return tcp.verdict === udp.verdict && tcp.verdict !== 'unknown' ? tcp : undefined
  }
  const out = { from: own, to: remote, iif: bridge, oif: link }
  const back = { from: remote, to: own, iif: link, oif: bridge }
  for (const whole of chains.filter(isOnForwardingPath)) {
    // Ignore the accept rules that Docker and the CNI `firewall` plugin add automatically. They would look like an
    // operator's allow-list, and make an accidental drop seem deliberate.
    const chain = omitRules(whole, 'DOCKER', / --dport .*-j ACCEPT$/)
    const bare = omitRules(chain, 'CNI-FORWARD', / -j ACCEPT$/)
    const arriving = verdictOf(bare, back)
    const drop = [verdictOf(chain, out), isAlone ? undefined : arriving].find(
      (each) => each?.verdict === 'drop',
    )
    if (drop && arriving && verdictOf(bare, out)) {
      return { family: pool.family, link, rule: drop.by, isOpenable: chain.isOpenable }
    }
  }
  return undefined
}

function omitRules(base: BaseChain, name: string, omitted: RegExp): BaseChain {
  const chain = base.tableChains.get(name)
  if (!chain) return base
  const rules = chain.rules.filter(({ text }) => !omitted.test(text))
  return { ...base, tableChains: new Map(base.tableChains).set(name, { ...chain, rules }) }
}

/** True if the host's firewall accepts the tunnel's UDP packets only while they go through connection tracking. */
export function isConntrackNeededForTunnel(
  chains: readonly BaseChain[],
  family: Family,
  port: number,
): boolean {
  const anywhere = prefix(family, 0n, 0)
  const flow: FirewallFlow = {
    family,
    from: anywhere,
    to: anywhere,
    protocol: 'udp',
    port,
    isReply: false,
    destinationKind: 'any',
  }
  return chains.some(
    (chain) =>
      chain.hook !== 'forward' &&
      evaluateChains([chain], { ...flow, isUntracked: true }).verdict !== 'pass' &&
      dependsOnTracking(chain, flow),
  )
}

function dependsOnTracking(base: BaseChain, flow: FirewallFlow): boolean {
  const reached = new Set<FirewallChain | undefined>([base])
  for (const chain of reached) {
    if (!chain) return true
    for (const { matches, action, readsConntrack } of chain.rules) {
      const isMet = matches(flow)
      if (isMet !== matches({ ...flow, isUntracked: true })) return true
      if (isMet === false) continue
      if (action.type === 'unknown' || (isMet === undefined && readsConntrack)) return true
      if ('chain' in action) reached.add(base.tableChains.get(action.chain))
      else if (isMet && action.type !== 'pass-on') break
    }
  }
  return false
}
