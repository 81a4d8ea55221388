/**
 * Plans the policy of FORWARD, which starling sets to DROP on Docker's behalf.
 *
 * Docker sets DROP only if it enables IP forwarding itself, so the host would stay open if starling enabled forwarding
 * first. Once Docker is running or about to start, starling therefore sets DROP and, in the same atomic update, adds the
 * pass chain, which accepts the cluster's packets. It does so only once per boot, so that the operator can change it.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import { hasDockerChains } from '../docker/bridges.ts'
import { containerMatchesOf, listAcceptedPackets } from '../forward-rules/accepted-packets.ts'
import { noChains, type OwnChains } from '../forward-rules/own-chains.ts'
import { doesUfwDenyRouting } from '../frontends/ufw.ts'
import type { IptablesSnapshot, IptablesTable } from '../iptables-variants.ts'
import { iptablesFormatter } from '../packet-match.ts'
import type { ForwardingChangeByAgent } from './forwarding-change.ts'
import { hasOperatorsFirewall } from './operators-firewall.ts'
import type { PolicyFacts } from './policy-facts.ts'

export const passChainName = (name: string): string => `${name.toUpperCase()}-PASS`

const isPassChain = (chain: string): boolean => /^STARLING(-\d+)?-PASS$/.test(chain)

export const hasStarlingPassChain = (filter: IptablesTable): boolean =>
  filter.chains.keys().some(isPassChain)

export interface PolicyInputs {
  readonly name: string
  readonly variant: IptablesSnapshot
  readonly facts: PolicyFacts
  readonly routerFamilies: readonly Family[]
}

/** The plan for one family. What is undefined stays as it is. */
export interface PolicyPlan {
  readonly pass?: OwnChains
  readonly policy?: 'DROP' | 'ACCEPT' | undefined
  readonly marker?: ForwardingChangeByAgent | undefined
  readonly switchesForwardingOff?: boolean
}

export function planPolicy(inputs: PolicyInputs, state: ForwardTableState): PolicyPlan {
  const { name, variant, facts, routerFamilies } = inputs
  const { family, filter } = variant
  const marker = facts.markers[family]
  const hasDocker =
    facts.expectsDocker || facts.variants.some((each) => hasDockerChains(each.filter))
  const isDue = hasDocker && marker === 'switched-on'
  const accepts = hasAcceptPolicy(filter)
  // A reload of the firewall also deletes our chain. ACCEPT alone may be the operator's choice.
  const wasReset = marker === 'limited' && accepts && !hasStarlingPassChain(filter)
  // Until Docker has restored its rules, DROP would cut its containers off from each other.
  if (wasReset && family === 4 && !hasDockerChains(filter)) return {}
  // If the policy is DROP already, only the pass chain shows that starling has set it.
  const isWanted = accepts
    ? facts.wouldDockerDrop && !routerFamilies.includes(family)
    : hasStarlingPassChain(filter)
  const isLimited = isDue || wasReset ? isWanted : marker === 'limited'
  // Once ufw denies routing, the policy is the operator's, and we make no exceptions from it.
  const rules = isLimited && !doesUfwDenyRouting(filter) ? listPassRules(inputs, state) : []
  const chain = passChainName(name)
  // The jump comes last, so that all of the operator's rules apply.
  const jump = { chain: 'FORWARD', index: Number.POSITIVE_INFINITY, rule: `-j ${chain}` }
  const decision = isLimited ? 'limited' : 'left-alone'
  return {
    pass: rules.length > 0 ? { chains: new Map([[chain, rules]]), jumps: [jump] } : noChains,
    policy: isLimited && accepts && (isDue || (wasReset && rules.length > 0)) ? 'DROP' : undefined,
    marker: isDue || wasReset ? decision : undefined,
  }
}

function listPassRules(inputs: PolicyInputs, state: ForwardTableState): string[] {
  const { variant, facts } = inputs
  const format = iptablesFormatter(variant.family)
  const ofBridges = (links: readonly string[]) =>
    format(links.flatMap((link) => [{ iif: link }, { oif: link }]))
  const pools = state.pools.map(({ prefix }) => prefix)
  const pool = pools.find(({ family }) => family === variant.family)
  // With IPv4, Docker would have set the same policy, unless a program with guests switched forwarding on first.
  const ofOthers = ofBridges(
    variant.family === 6 || facts.didGuestsComeFirst ? facts.guestBridges : [],
  )
  if (variant.family === 6)
    ofOthers.push(
      // `-m physdev` would match bridged frames exactly, but nft cannot load a saved ruleset that has it.
      ...facts.filteredBridges.map(
        (link) => `${pool ? `! -d ${pool.text} ` : ''}-i ${link} -o ${link} -j ACCEPT`,
      ),
      ...ofBridges(hasDockerChains(variant.filter) ? [] : facts.dockerBridges),
    )
  if (!state.policy?.hasTraffic) return ofOthers
  const { inbound, outbound } = containerMatchesOf(state)
  return [
    ...ofOthers,
    ...format([...listAcceptedPackets(state).passing, inbound]),
    // Docker's rules decide what may reach its own bridges, even if their subnets lie inside the pool.
    ...facts.dockerBridges.map((link) => `-o ${link} -j RETURN`),
    ...format([outbound]),
    // ICMP errors from routers, and connections from remote containers to this host's published ports.
    ...format(
      (['RELATED', 'DNAT'] as const).flatMap((each) => [
        { to: pools, state: each },
        { from: pools, state: each },
      ]),
    ),
  ]
}

/**
 * Removes the pass chain, and undoes our changes to IPv6 forwarding and its policy. For IPv4, forwarding stays on and
 * the policy stays DROP, unless Docker alone would have left it at ACCEPT. `marker` is `none` if no change of ours is left.
 */
export function planPolicyRemoval(inputs: PolicyInputs): PolicyPlan {
  const { name, variant, facts, routerFamilies } = inputs
  const { family, filter, saveOutput } = variant
  const hasOtherAgent = filter.chains
    .keys()
    .some((each) => each !== passChainName(name) && isPassChain(each))
  if (facts.markers[family] !== 'limited' || hasOtherAgent) return { pass: noChains }
  const acceptedLinks = [...filter.rules]
    .flatMap(([chain, rules]) => (/^STARLING|INP|OUT/i.test(chain) ? [] : rules))
    .flatMap((rule) => /-i (\S+) .*-j ACCEPT$/.exec(rule)?.[1] ?? [])
  const useIpv6 = (links: readonly string[]) =>
    links.some((link) => facts.linksWithIpv6.includes(link))
  const wouldBeOpen =
    family === 4
      ? facts.didGuestsComeFirst
      : routerFamilies.includes(6) ||
        useIpv6(facts.guestBridges) ||
        (useIpv6(facts.dockerBridges) && !hasDockerChains(filter))
  const switchesForwardingOff = family === 6 && !wouldBeOpen && !useIpv6(acceptedLinks)
  // A firewall that was enabled later wants the policy too.
  const reopens =
    (wouldBeOpen || switchesForwardingOff) &&
    !hasAcceptPolicy(filter) &&
    !hasOperatorsFirewall(saveOutput, family)
  return {
    pass: noChains,
    policy: reopens ? 'ACCEPT' : undefined,
    marker: family === 6 || reopens ? 'none' : undefined,
    switchesForwardingOff,
  }
}

const hasAcceptPolicy = ({ chains }: IptablesTable): boolean =>
  (chains.get('FORWARD') ?? 'ACCEPT') === 'ACCEPT'
