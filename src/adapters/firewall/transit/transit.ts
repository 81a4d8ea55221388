/**
 * Sets the policy of FORWARD that Docker would have set without starling.
 *
 * Docker sets DROP only if it switches forwarding on itself. When starling gets there first, it leaves a mark in the
 * kernel, and sets the policy as soon as Docker is there or about to start. It does so once in a boot, as Docker does,
 * so that the operator can still change it. The same transaction adds a chain that lets the cluster's packets pass.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { Transit } from '../../../core/kernel/resources.ts'
import { run, type Write } from '../program.ts'
import { type Filter, readFilters, restore } from './docker-filter.ts'
import {
  doOwnSysctlsForward,
  isRouter,
  linksWithIpv6,
  mayDockerRun,
  mayFilterBridges,
  wouldDockerDrop,
} from './host-settings.ts'
import {
  hasAgentSwitchedIpv6On,
  isForwardingOff,
  markOf,
  setMark,
  switchForwardingOff,
} from './mark.ts'
import {
  bridgeRules,
  clusterRules,
  dockerBridgesIn,
  hasDockerChains,
  hasPassChain,
  isPassChain,
  noRules,
  passChainOf,
  passChanges,
} from './pass-chain.ts'

const families = [4, 6] as const

export interface TransitOptions {
  readonly name: string
  /** True if dockerd is about to start, so that its chains may not exist yet. */
  readonly expectsDocker?: boolean
  /** True if the caller does not know the agent's settings or state. A chain that exists then stays as it is. */
  readonly isGuess?: boolean
  /** A dry run passes a function that only records the changes. */
  readonly write?: Write | undefined
}

export class TransitRules {
  readonly #options: TransitOptions
  /** Unknown until the rules have been read, because an earlier run may have left the chain. */
  #hasChain: boolean | 'unknown' = 'unknown'

  constructor(options: TransitOptions) {
    this.#options = options
  }

  get hasChain(): boolean {
    return this.#hasChain === true
  }

  /** Rejects with a ProgramError. */
  async keep(transit: Transit): Promise<void> {
    const owed = families.filter((family) => owesPolicy(family, transit))
    for (const family of owed) this.#mark(family, 'switched-on')
    const isLimited = isAnyLimited()
    if (!isLimited && !this.#options.expectsDocker && !mayDockerRun()) return
    const isNeeded =
      isLimited ||
      this.hasChain ||
      opensAnnounced(transit) ||
      owed.some((family) => !this.#isReadOnly(family))
    if (isNeeded) return this.#update(transit, owed)
    if (this.#hasChain !== 'unknown') return
    this.#hasChain = false
    // This only looks for remains, and an agent that cannot use iptables has left none.
    await this.#update(transit, owed).catch(() => undefined)
  }

  async #update(transit: Transit, owed: readonly Family[]): Promise<void> {
    const { name, expectsDocker, isGuess, write = run } = this.#options
    const { pools, traffic } = transit
    const chain = passChainOf(name)
    const usesIpv6 = markOf(6) !== 'none' || pools.some(({ family }) => family === 6)
    const filters = await readFilters(usesIpv6 ? families : [4])
    const hasDocker = expectsDocker || filters.some(hasDockerChains)
    const dockerBridges = [...new Set(filters.flatMap(dockerBridgesIn))].filter(
      (link) => link !== traffic?.bridge,
    )
    let hasChain = false
    for (const filter of filters) {
      const { family } = filter
      const isDue = hasDocker && owed.includes(family) && !this.#isReadOnly(family)
      const isLimited = markOf(family) === 'limited' || (isDue && shouldLimit(filter))
      // An operator who opens the policy leaves our chain, while a reload of the firewall resets both.
      const wasReset = isLimited && !isDue && isOpen(filter) && !hasPassChain(filter)
      // Until Docker has put its rules back, the policy would cut its containers off from each other.
      if (wasReset && family === 4 && !hasDockerChains(filter)) continue
      const passes = traffic && (isLimited || (hasDocker && opensAnnounced(transit)))
      const own = passes ? clusterRules(traffic, { chain, family, pools, dockerBridges }) : noRules
      const pass = [...(isLimited ? bystanderRules(filter, dockerBridges) : []), ...own.pass]
      const changes =
        isGuess && filter.chains.has(chain) ? [] : passChanges(filter, chain, { ...own, pass })
      const drops = (isDue && isLimited) || (wasReset && pass.length > 0)
      await restore(filter, drops ? [...changes, '-P FORWARD DROP'] : changes, write)
      if (isDue) this.#mark(family, isLimited ? 'limited' : 'left-alone')
      hasChain ||= pass.length > 0
    }
    this.#hasChain = hasChain
  }

  #mark(...words: Parameters<typeof setMark>): void {
    if (!this.#options.write) setMark(...words)
  }

  /** True in a container, where the mark for an owed policy could not be written. */
  #isReadOnly(family: Family): boolean {
    return !this.#options.write && markOf(family) === 'none'
  }
}

/** Marks the forwarding that 0.2.0 has switched on: IPv4 by its sysctl file or agent, and IPv6 by its agent. */
export function markEarlierVersion(): void {
  for (const family of hasAgentSwitchedIpv6On() ? families : ([4] as const)) {
    const isUnexplained = markOf(family) === 'none' && !isForwardingOff(family) && !isRouter(family)
    if (isUnexplained) setMark(family, 'switched-on')
  }
}

/** The families that forward because of starling. */
export const familiesSwitchedOn = (): Family[] =>
  families.filter(
    (family) =>
      (markOf(family) !== 'none' || doOwnSysctlsForward(family)) &&
      !isForwardingOff(family) &&
      !isRouter(family),
  )

/** True if `removeTransit` has work, even if the chain is gone. */
export const isIpv6Limited = (): boolean => markOf(6) === 'limited'

/** IPv4 keeps forwarding and the policy DROP, as with Docker alone. Rejects with a ProgramError. */
export async function removeTransit(name: string): Promise<void> {
  const chain = passChainOf(name)
  const filters = await readFilters(existingFamilies()).catch((thrown) => {
    // A table that iptables cannot read must not fail `down` where starling has set no policy.
    if (isAnyLimited()) throw thrown
    return []
  })
  for (const filter of filters) {
    const hasOtherAgent = filter.chains.keys().some((each) => each !== chain && isPassChain(each))
    await restore(filter, passChanges(filter, chain, noRules), run)
    if (filter.family === 6 && isIpv6Limited() && !hasOtherAgent)
      await undoIpv6(filter, filters.flatMap(dockerBridgesIn))
  }
}

/** Switches IPv6 forwarding off and opens the policy, as far as no other program has come to rely on them. */
async function undoIpv6(filter: Filter, dockerBridges: readonly string[]): Promise<void> {
  const links = linksWithIpv6()
  const acceptedLinks = [...filter.rules]
    .flatMap(([chain, rules]) => (/^STARLING|INP|OUT/i.test(chain) ? [] : rules))
    .flatMap((rule) => /-i (\S+) .*-j ACCEPT$/.exec(rule)?.[1] ?? [])
  const isUsed = (names: readonly string[]) => names.some((name) => links.includes(name))
  const wouldBeOpen = isRouter(6) || (isUsed(dockerBridges) && !hasDockerChains(filter))
  const isNeeded = wouldBeOpen || isUsed(acceptedLinks)
  if (!isNeeded) switchForwardingOff(6)
  if (wouldBeOpen || !isNeeded) await restore(filter, ['-P FORWARD ACCEPT'], run)
  setMark(6, 'none')
}

const isAnyLimited = (): boolean => families.some((family) => markOf(family) === 'limited')

const existingFamilies = (): readonly Family[] =>
  isIpv6Limited() || linksWithIpv6().length > 0 ? families : [4]

/** True if starling has switched forwarding on or is about to, and has not decided about the policy yet. */
function owesPolicy(family: Family, { pools, switchedOn, traffic }: Transit): boolean {
  if (markOf(family) !== 'none') return markOf(family) === 'switched-on'
  const isWanted = traffic !== undefined && pools.some((pool) => pool.family === family)
  return (
    switchedOn.includes(family) ||
    (isWanted && isForwardingOff(family)) ||
    doOwnSysctlsForward(family)
  )
}

/** `openForward` lets announced networks pass Docker's own policy too, so that it does not matter who started first. */
const opensAnnounced = ({ traffic }: Transit): boolean =>
  traffic?.opens === true && traffic.announced.length > 0

/** With DROP and a pass chain, another process of starling has set the policy, or saved rules have brought it back. */
const shouldLimit = (filter: Filter): boolean =>
  isOpen(filter) ? wouldDockerDrop() && !isRouter(filter.family) : hasPassChain(filter)

const isOpen = ({ chains }: Filter): boolean => (chains.get('FORWARD') ?? 'ACCEPT') === 'ACCEPT'

/**
 * Without starling, IPv6 is usually closed because forwarding is off, and not by a policy. That stops neither bridged
 * frames, nor the IPv6 networks of a Docker that writes no rules for them.
 */
function bystanderRules(filter: Filter, dockerBridges: readonly string[]): string[] {
  if (filter.family === 4) return []
  return [
    // Added only if br_netfilter is loaded, because the match would load it.
    ...(mayFilterBridges() ? ['-m physdev --physdev-is-bridged -j ACCEPT'] : []),
    ...(hasDockerChains(filter)
      ? []
      : dockerBridges.toSorted().flatMap((link) => bridgeRules(link))),
  ]
}
