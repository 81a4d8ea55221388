/** Opens ufw. */

import type { IptablesTable } from '../iptables-variants.ts'
import type { ChainRefusal } from '../refusals.ts'
import {
  type FirewallFrontend,
  isRefusedByPolicy,
  joinOptions,
  type Opening,
  openingsFor,
} from './frontend.ts'

export const ufwComment = ['comment', 'starling'] as const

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
      .flatMap((refusal) =>
        openingsFor(refusal, site, '+')
          // ufw accepts established connections by itself.
          .filter(({ isEstablished }) => !isEstablished)
          .map((opening) => formatRule(opening, refusal)),
      )
      .map((rule) => ({
        type: 'command',
        words: ['ufw', ...rule.split(' '), ...ufwComment],
        adds: [{ kind: 'ufw', rule }],
      })),
}

/** True if ufw is enabled and denies routed packets. ufw then sets the policy of FORWARD itself. */
export const doesUfwDenyRouting = ({ rules }: IptablesTable): boolean =>
  ['ufw', 'ufw6'].some((name) =>
    rules.get(`${name}-skip-to-policy-forward`)?.some((rule) => /^-j (DROP|REJECT)/.test(rule)),
  )

function formatRule(opening: Opening, { chain: { hook } }: ChainRefusal): string {
  const { iif, oif, from, to, protocol, port } = opening
  if (protocol && !oif) return `allow ${hook === 'output' ? 'out ' : ''}${port}/${protocol}`
  const ends = { 'in on': iif, 'out on': oif, from, to: to ?? (port && 'any') }
  return `${hook === 'forward' ? 'route ' : ''}allow ${joinOptions({ ...ends, port, proto: protocol })}`
}
