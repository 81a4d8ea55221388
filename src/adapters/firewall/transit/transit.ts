/**
 * Sets the policy of FORWARD that Docker would have set without starling.
 *
 * Docker sets DROP only if it switches forwarding on itself. When starling gets there first, it leaves a mark in the
 * kernel, and sets the policy as soon as Docker is there or about to start. It does so once in a boot, as Docker does,
 * so that the operator can still change it. The same transaction adds a chain that lets the cluster's packets pass.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { Transit } from '../../../core/kernel/resources.ts'
import { flavoursOf, type SavedTable, savedTable } from '../flavours.ts'
import { run, unlessMissing, type Write } from '../program.ts'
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
  isPassChain,
  passChainOf,
  passChanges,
} from './pass-chain.ts'

const families = [4, 6] as const

interface Filter extends SavedTable {
  readonly family: Family
  /** The variant of iptables that has this table. */
  readonly program: string
}

export interface TransitOptions {
  readonly name: string
  /** True if dockerd is about to start, so that its chains may not exist yet. */
  readonly expectsDocker?: boolean
  /** A dry run passes a function that only records the changes. */
  readonly write?: Write | undefined
}

export class TransitRules {
  readonly #options: TransitOptions
  readonly #chain: string
  /** Unknown until the rules have been read, because an earlier run may have left the chain. */
  #hasChain: boolean | 'unknown' = 'unknown'

  constructor(options: TransitOptions) {
    this.#options = options
    this.#chain = passChainOf(options.name)
  }

  get hasChain(): boolean {
    return this.#hasChain === true
  }

  /** Rejects with a ProgramError. */
  async keep(transit: Transit): Promise<void> {
    const owed = families.filter((family) => owesPolicy(family, transit))
    for (const family of owed) this.#mark(family, 'switched-on')
    const isLimited = families.some((family) => markOf(family) === 'limited')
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
    const { expectsDocker, write = run } = this.#options
    const usesIpv6 = markOf(6) !== 'none' || transit.pools.some(({ family }) => family === 6)
    const filters = await readFilters(usesIpv6 ? families : [4])
    const hasDocker = expectsDocker || filters.some(hasDockerChains)
    const dockerBridges = [...new Set(filters.flatMap(dockerBridgesIn))].filter(
      (link) => link !== transit.traffic?.bridge,
    )
    let hasChain = false
    for (const filter of filters) {
      const { family } = filter
      const isDue = hasDocker && owed.includes(family) && !this.#isReadOnly(family)
      const drops = isDue && isOpen(filter) && wouldDockerDrop() && !isRouter(family)
      // Another process may have set the policy, and not yet its mark.
      const wasDropped = isDue && !isOpen(filter) && filter.chains.keys().some(isPassChain)
      const isLimited = drops || wasDropped || markOf(family) === 'limited'
      const { pools, traffic } = transit
      const passes = isLimited || (hasDocker && opensAnnounced(transit))
      const rules = [
        ...(isLimited ? bystanderRules(filter, dockerBridges) : []),
        ...(passes && traffic ? clusterRules(traffic, { family, pools, dockerBridges }) : []),
      ]
      const changes = passChanges(filter, this.#chain, rules)
      await restore(filter, drops ? [...changes, '-P FORWARD DROP'] : changes, write)
      if (isDue) this.#mark(family, isLimited ? 'limited' : 'left-alone')
      hasChain ||= rules.length > 0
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
    (family) => markOf(family) !== 'none' && !isForwardingOff(family) && !isRouter(family),
  )

/** True if `removeTransit` has work, even if the chain is gone. */
export const isIpv6Limited = (): boolean => markOf(6) === 'limited'

/** IPv4 keeps forwarding and the policy DROP, as with Docker alone. Rejects with a ProgramError. */
export async function removeTransit(name: string): Promise<void> {
  const chain = passChainOf(name)
  const filters = await readFilters(existingFamilies())
  const withIpv6 = linksWithIpv6()
  const isUsedByDocker = filters.flatMap(dockerBridgesIn).some((link) => withIpv6.includes(link))
  for (const filter of filters) {
    const hasOtherAgent = filter.chains.keys().some((each) => each !== chain && isPassChain(each))
    const undoes = filter.family === 6 && isIpv6Limited() && !hasOtherAgent
    if (undoes && !isUsedByDocker) switchForwardingOff(6)
    const reopens = undoes && !hasDockerChains(filter)
    const changes = passChanges(filter, chain, [])
    await restore(filter, reopens ? [...changes, '-P FORWARD ACCEPT'] : changes, run)
    if (undoes) setMark(6, 'none')
  }
}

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

const isOpen = ({ chains }: SavedTable): boolean => (chains.get('FORWARD') ?? 'ACCEPT') === 'ACCEPT'

/**
 * Without starling, IPv6 is usually closed because forwarding is off, and not by a policy. That stops neither bridged
 * frames, nor the IPv6 networks of a Docker that writes no rules for them.
 */
function bystanderRules(filter: Filter, dockerBridges: readonly string[]): string[] {
  if (filter.family === 4) return []
  return [
    // This match would load br_netfilter.
    ...(mayFilterBridges() ? ['-m physdev --physdev-is-bridged -j ACCEPT'] : []),
    ...(hasDockerChains(filter)
      ? []
      : dockerBridges.toSorted().flatMap((link) => bridgeRules(link))),
  ]
}

/** Reads the variant of iptables that Docker uses. Empty without iptables. */
async function readFilters(wanted: readonly Family[]): Promise<Filter[]> {
  const usual = await readFilter(4, 'iptables').catch(unlessMissing)
  if (!usual) return []
  const ipv4 = hasDockerChains(usual) ? usual : ((await findDockersFilter()) ?? usual)
  if (!wanted.includes(6)) return [ipv4]
  return [ipv4, await readFilter(6, ipv4.program.replace('iptables', 'ip6tables'))]
}

/** In a container, or with Docker from a snap, plain `iptables` may be another variant than Docker's. */
async function findDockersFilter(): Promise<Filter | undefined> {
  // The service may not read the legacy variant.
  const flavours = await flavoursOf(4, { table: 'filter' }).catch(() => undefined)
  return flavours?.found
    .map(({ family, program, saved }) => ({ family, program, ...savedTable(saved, 'filter') }))
    .find(hasDockerChains)
}

async function readFilter(family: Family, program: string): Promise<Filter> {
  const saved = await run([`${program}-save`, '-t', 'filter'])
  return { family, program, ...savedTable(saved, 'filter') }
}

async function restore({ program }: Filter, lines: readonly string[], write: Write): Promise<void> {
  if (lines.length === 0) return
  const input = ['*filter', ...lines, 'COMMIT', ''].join('\n')
  await write([`${program}-restore`, '--noflush', '-w', '5'], input)
}
