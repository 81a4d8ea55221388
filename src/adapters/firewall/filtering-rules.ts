/** Finds the operator's rules that drop a part of the cluster's traffic. They may be deliberate, so they are no problem. */

import type { FirewallSurveyRequest } from '../../core/kernel/resources.ts'
import {
  type ChainsByFamily,
  evaluateChains,
  type FirewallFlow,
  findPossibleDrops,
  isOnForwardingPath,
  sampleFlowOfStranger,
} from './evaluate-chains.ts'
import { flowsOf } from './refusals.ts'

/** Rules that guard another program's own addresses, and reverse path checks. None meets the cluster's packets. */
const rulesOfPrograms =
  / -A (KUBE-|STARLING(?!\S*-HOST)|DOCKER |DOCKER-I|ts-)| (kube-proxy|docker-bridges) | PREROUTING -d \S+\/(32|128) ! -i \S+ -j DROP$| fib false| -m rpfilter /

const rulesListedMax = 8

export function findFilteringRules(
  chainsByFamily: ChainsByFamily,
  { site, links, needs }: FirewallSurveyRequest,
): string[] {
  const { bridge, pools, subnets, peers, uplink } = site
  const rules = subnets.flatMap((subnet) => {
    const { family } = subnet
    const chains = (chainsByFamily.get(family) ?? []).filter(isOnForwardingPath)
    const others = [...pools, ...peers].filter((each) => each.family === family)
    const directions = links.flatMap((link) =>
      others.flatMap((other) => [
        { family, from: other, to: subnet, iif: link, oif: bridge },
        { family, from: subnet, to: other, iif: bridge, oif: link },
      ]),
    )
    const listed = needs
      .flatMap((need) => (need.kind === 'listed' ? flowsOf(need, site, 'forward') : []))
      .filter((flow) => flow.family === family)
      .flatMap(({ from, to, iif = '', oif = '' }) => [
        { family, from, to, iif, oif },
        { family, from: to, to: from, iif: oif, oif: iif, isReply: true },
      ])
    const flows = [...directions, ...listed].flatMap((direction) =>
      (['tcp', 'udp'] as const).flatMap((protocol) =>
        [false, true].map(
          (isReply): FirewallFlow => ({ protocol, isReply, mark: 'early', ...direction }),
        ),
      ),
    )
    const { to } = sampleFlowOfStranger(family)
    const oif = uplink?.name ?? ''
    const outbound = { family, from: subnet, to, iif: bridge, oif, isReply: false }
    const { verdict, by } = evaluateChains(chains, outbound)
    return [
      ...chains.flatMap((chain) => flows.flatMap((flow) => findPossibleDrops(chain, flow))),
      // The copy of a kill switch may have rules that we cannot evaluate.
      ...(verdict === 'drop' || (verdict === 'unknown' && /-late-host/i.test(by)) ? [by] : []),
    ]
  })
  return [...new Set(rules)].filter((rule) => !rulesOfPrograms.test(rule)).slice(0, rulesListedMax)
}
