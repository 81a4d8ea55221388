/** The interface of a firewall's front end: the program or file through which the operator manages its rules. */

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

/** A rule as ufw takes it, such as `allow 7871/tcp`. */
interface UfwRule {
  readonly kind: 'ufw'
  readonly rule: string
}

export interface FirewalldRule {
  readonly kind: 'firewalld'
  /** `permanent` or `runtime`. */
  readonly scope: string
  /** `zone` or `policy`. */
  readonly type: string
  /** `-` for the default zone. */
  readonly name: string
  /** Such as `port=7871/tcp`, or `itself` for the zone or the policy. */
  readonly item: string
}

export type FrontendRule = UfwRule | FirewalldRule

export type FirewallStep =
  /** A command that `--open-firewall` runs, and the rules that it adds. */
  | {
      readonly type: 'command'
      readonly words: CommandLine
      readonly adds?: readonly FrontendRule[]
    }
  /** A shell line that only the operator runs. */
  | { readonly type: 'manual'; readonly line: string; readonly remark?: string }

/** Describes the packets that a new firewall rule must accept. A port without a protocol means both TCP and UDP. */
export type Opening = Partial<Record<'iif' | 'oif' | 'from' | 'to' | 'protocol', string>> & {
  readonly port?: number
  readonly isEstablished?: true
}

/** `wildcard` matches the rest of an interface's name. */
export function openingsFor(
  refusal: ChainRefusal,
  site: FrontendSite,
  wildcard: string,
): Opening[] {
  const { need, flow, chain } = refusal
  const { bridge, hasDocker } = site
  const pool = poolOf(refusal, site)
  switch (need.kind) {
    case 'port':
    case 'outgoing':
      return [
        {
          protocol: need.protocol,
          port: need.port,
          ...('isToContainers' in need && { oif: bridge }),
        },
      ]
    case 'listed':
      return [
        { from: need.from.text, to: pool },
        { from: pool, to: need.from.text, isEstablished: true },
      ]
    case 'gateway-port': {
      const gateway = { to: pool, port: need.port }
      if (need.bridge === '' && need.from) return [{ ...gateway, from: need.from.text }]
      // A container with several networks sends through its default route, so Docker's bridges are included.
      const others = (flow.iif === bridge && hasDocker ? ['docker0', `br-${wildcard}`] : []).filter(
        (iif) => evaluateIgnoringUnknownRules(chain, { ...flow, iif }).type === 'drop',
      )
      return [flow.iif ?? bridge, ...others].map((iif) => ({ ...gateway, iif }))
    }
    case 'forwarding':
      return flow.iif === bridge
        ? [{ iif: bridge }, { oif: bridge, isEstablished: true }]
        : [{ oif: bridge, from: pool }]
    case 'relay':
      return [{ iif: need.device, oif: need.device }]
    case 'dnat':
      return []
    default:
      return need satisfies never
  }
}

/** Puts each keyword before its value, and leaves out those that have none. */
export const joinOptions = (options: Record<string, string | number | undefined>): string =>
  Object.entries(options)
    .flatMap(([keyword, value]) => (value ? `${keyword} ${value}` : []))
    .join(' ')

/** True if the chain drops the flow only by its policy, so that a rule at its end admits it. */
export const isRefusedByPolicy = ({ rule }: ChainRefusal): boolean => rule.startsWith('policy ')

export const poolOf = ({ flow }: ChainRefusal, { pools }: FrontendSite): string =>
  pools.find(({ family }) => family === flow.family)?.text ?? ''
