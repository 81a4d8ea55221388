/** Opens ufw. */

import type { IptablesTable } from '../iptables-variants.ts'
import type { ChainRefusal } from '../refusals.ts'
import {
  type FirewallFrontend,
  type FrontendSite,
  gatewayOpenings,
  isRefusedByPolicy,
  poolOf,
} from './frontend.ts'

export const ufw: FirewallFrontend = {
  name: 'ufw',
  manages: (refusal) =>
    // A disabled ufw leaves its chains behind, empty.
    ['ufw', 'ufw6'].some(
      (name) => refusal.chain.tableChains.get(`${name}-before-input`)?.rules.length,
    ) &&
    (isRefusedByPolicy(refusal) || / -A ufw6?-/.test(refusal.rule)),
  stepsToOpen: (refusals, site) =>
    refusals
      // `ufw allow` would replace the operator's own rule, or come after it.
      .filter(({ rule }) => !/ ufw6?-user-/.test(rule))
      .flatMap((refusal) => rulesFor(refusal, site))
      .map((rule) => {
        const words = rule.split(' ')
        const route = words[0] === 'route' ? words.splice(0, 1) : []
        return {
          type: 'command',
          words: ['ufw', ...route, ...words, 'comment', 'starling'],
          undo: ['ufw', ...route, 'delete', ...words],
        }
      }),
}

/** True if ufw is enabled and denies routed packets. ufw then sets the policy of FORWARD itself. */
export const doesUfwDenyRouting = ({ rules }: IptablesTable): boolean =>
  ['ufw', 'ufw6'].some((name) =>
    rules.get(`${name}-skip-to-policy-forward`)?.some((rule) => /^-j (DROP|REJECT)/.test(rule)),
  )

function rulesFor(refusal: ChainRefusal, site: FrontendSite): string[] {
  const { need, flow } = refusal
  switch (need.kind) {
    case 'port':
      return [`allow ${need.port}/${need.protocol}`]
    case 'outgoing':
      return need.isToContainers
        ? [`allow out on ${site.bridge} to any port ${need.port} proto tcp`]
        : [`allow out ${need.port}/${need.protocol}`]
    case 'listed':
      return [`route allow from ${need.from.text} to ${poolOf(refusal, site)}`]
    case 'gateway-port':
      return gatewayOpenings(refusal, site, '+').map(
        (each) =>
          `allow ${'link' in each ? `in on ${each.link}` : `from ${each.from.text}`} to ${each.pool.text} port ${need.port}`,
      )
    case 'forwarding':
      return flow.iif === site.bridge
        ? [`route allow in on ${site.bridge}`]
        : site.pools.map(({ text }) => `route allow out on ${site.bridge} from ${text}`)
    case 'relay':
      return [`route allow in on ${need.device} out on ${need.device}`]
    case 'dnat':
      return []
    default:
      return need satisfies never
  }
}
