/** The interface of a firewall's front end: the program or file through which the operator manages its rules. */

import type { Prefix } from '../../../core/ip/prefix.ts'
import type { FirewallSite } from '../../../core/kernel/firewall-needs.ts'
import { evaluateIgnoringUnknownRules } from '../evaluate-chains.ts'
import type { CommandLine } from '../nft.ts'
import type { ChainRefusal } from '../refusals.ts'

export interface FirewallFrontend {
  readonly name: string
  /** True if the refusing rule is this front end's. */
  manages(refusal: ChainRefusal): boolean
  /** Returns the steps that admit the refused flows, now and after a reload or reboot. */
  stepsToOpen(refusals: readonly ChainRefusal[], site: FrontendSite): FirewallStep[]
}

export interface FrontendSite extends FirewallSite {
  readonly hasDocker: boolean
}

export type FirewallStep =
  /** A command that `--open-firewall` runs. `starling down` runs `undo`. */
  | { readonly type: 'command'; readonly words: CommandLine; readonly undo?: CommandLine }
  /** A shell line that only the operator runs. */
  | { readonly type: 'manual'; readonly line: string; readonly remark?: string }

/**
 * Returns the sources and destinations for which to open a port of the gateway. A container with several networks
 * sends through its default route, so Docker's bridges are included. `wildcard` matches the rest of a name.
 */
export function gatewayOpenings(
  { need, flow, chain }: ChainRefusal,
  { bridge, pools, hasDocker }: FrontendSite,
  wildcard: string,
): ({ readonly pool: Prefix } & ({ readonly link: string } | { readonly from: Prefix }))[] {
  const own = pools.filter(({ family }) => family === flow.family)
  const from = need.kind === 'gateway-port' && need.bridge === '' && need.from
  if (from) return own.map((pool) => ({ from, pool }))
  const others = (flow.iif === bridge && hasDocker ? ['docker0', `br-${wildcard}`] : []).filter(
    (iif) => evaluateIgnoringUnknownRules(chain, { ...flow, iif }).type === 'drop',
  )
  return own.flatMap((pool) => [flow.iif ?? bridge, ...others].map((link) => ({ link, pool })))
}

/** True if the chain drops the flow only by its policy, so that a rule at its end admits it. */
export const isRefusedByPolicy = ({ rule }: ChainRefusal): boolean => rule.startsWith('policy ')

export const poolOf = ({ flow }: ChainRefusal, { pools }: FrontendSite): string =>
  pools.find(({ family }) => family === flow.family)?.text ?? ''
