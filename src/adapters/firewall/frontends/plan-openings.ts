/** Turns the refusals of the host's firewall into steps in that firewall's own terms. */

import { existsSync } from 'node:fs'
import { address } from '../../../core/ip/address.ts'
import type { FirewallNeed, FirewallSite } from '../../../core/kernel/firewall-needs.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import type { BaseChain, NetfilterHook } from '../evaluate-chains.ts'
import { isDockerPossiblyRunning } from '../forward-policy/host-settings.ts'
import { type ChainRefusal, flowsOf } from '../refusals.ts'
import { firewalld } from './firewalld.ts'
import type { FirewallFrontend, FirewallStep, FrontendRule } from './frontend.ts'
import { iptables } from './iptables.ts'
import { nftables } from './nftables.ts'
import { ufw } from './ufw.ts'

/** The first front end that manages a refusal is responsible for it. */
const frontends: readonly FirewallFrontend[] = [ufw, firewalld, nftables, iptables]

/** The traffic that one firewall refuses, and the steps that admit it. A host may have several firewalls. */
export interface FirewallOpening {
  readonly firewall: string
  readonly refusals: readonly ChainRefusal[]
  readonly steps: readonly FirewallStep[]
}

export function planOpenings(
  refusals: readonly ChainRefusal[],
  site: FirewallSite,
  host = { hasDocker: hasDocker() },
): FirewallOpening[] {
  const byFrontend = Map.groupBy(
    refusals,
    (refusal) => frontends.find((each) => each.manages(refusal)) ?? iptables,
  )
  return [...byFrontend].map(([frontend, own]) => {
    const steps = frontend.stepsToOpen(own, { ...site, ...host })
    const unique = new Map(steps.map((step) => [formatStep(step), step]))
    return { firewall: frontend.name, refusals: own, steps: [...unique.values()] }
  })
}

/** Returns the rules that these needs could call for, whatever the firewall has now. Any other rule serves no need. */
export function listPossibleRules(
  needs: readonly FirewallNeed[],
  settled: Omit<FirewallSite, 'uplink'>,
): FrontendRule[] {
  // No command names the uplink, but without one there would be no flows to its ports.
  const site = { ...settled, uplink: { name: 'uplink', address: address(4, 0n) } }
  const refusals = needs.flatMap((need) =>
    (['input', 'forward', 'output'] as const).flatMap((hook) => {
      const chain = closedChainAt(hook)
      return flowsOf(need, site, hook).map(
        (flow): ChainRefusal => ({ need, flow, chain, rule: 'policy DROP', isCertain: true }),
      )
    }),
  )
  return [ufw, firewalld]
    .flatMap((frontend) =>
      [true, false].flatMap((hasDocker) => frontend.stepsToOpen(refusals, { ...site, hasDocker })),
    )
    .flatMap((step) => (step.type === 'command' ? (step.adds ?? []) : []))
}

const closedChainAt = (hook: NetfilterHook): BaseChain => ({
  name: hook,
  hook,
  origin: { type: 'nft', family: 'inet', table: 'filter', chain: hook },
  isOpenable: false,
  policy: 'drop',
  rules: [],
  tableChains: new Map(),
})

export const formatStep = (step: FirewallStep): string =>
  step.type === 'manual' ? step.line : formatCommandLine(step.words)

/** Quotes only the value of an option, as the manuals of these programs do. */
export const formatCommandLine = (words: readonly string[]): string =>
  words.map((word) => word.replace(/(?<=^--[\w-]+=).*|^(?!--).*/, quoteShellWord)).join(' ')

const hasDocker = (): boolean =>
  isDockerPossiblyRunning() || ['/usr/bin/dockerd', '/usr/sbin/dockerd'].some(existsSync)
