/**
 * Sets the FORWARD policy to DROP on Docker's behalf.
 *
 * Docker sets DROP only if it enables IP forwarding itself, so the host would stay open if starling enabled forwarding
 * first. Once Docker is running or about to start, starling therefore sets DROP and, in the same atomic update, adds a
 * chain that accepts cluster traffic. The policy is set only once per boot, so that the operator can still change it.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { DesiredForwardPolicy } from '../../../core/kernel/resources.ts'
import { type FirewallCommandRunner, runProgram } from '../program.ts'
import { applyFilterTableChanges, type FilterTable, readFilterTables } from './docker-filter.ts'
import {
  isBridgeNetfilterLoaded,
  isConfiguredAsRouter,
  isDockerPossiblyRunning,
  isForwardingSetByOurSysctlFile,
  linksWithGlobalIpv6Address,
  wouldDockerSetDropPolicy,
} from './host-settings.ts'
import {
  hasAgentEnabledIpv6Forwarding,
  isForwardingOff,
  readSavedForwardingChange,
  recordForwardingChange,
  switchForwardingOff,
} from './mark.ts'
import {
  commandsToUpdatePassChain,
  dockerBridgesIn,
  emptyPassChainRules,
  hasDockerChains,
  hasStarlingPassChain,
  isStarlingPassChain,
  rulesAcceptingBridgeTraffic,
  rulesAcceptingClusterTraffic,
  starlingPassChainName,
} from './pass-chain.ts'

const families = [4, 6] as const

export interface ForwardPolicyOptions {
  readonly name: string
  /** True if dockerd is about to start, in which case its chains may not exist yet. */
  readonly expectsDocker?: boolean
  /**
   * True if the caller does not know the agent's settings, and is only guessing which traffic to accept. A guess never
   * overwrites existing accept rules.
   */
  readonly isGuess?: boolean
  /** Runs the commands that change the firewall. A dry run passes a function that only records the commands. */
  readonly write?: FirewallCommandRunner | undefined
}

export class ForwardPolicyInstaller {
  readonly #options: ForwardPolicyOptions
  /**
   * Whether our chain that accepts cluster traffic exists. Unknown until the rules have been read, because an earlier
   * run may have left the chain behind.
   */
  #hasChain: boolean | 'unknown' = 'unknown'

  constructor(options: ForwardPolicyOptions) {
    this.#options = options
  }

  get hasChain(): boolean {
    return this.#hasChain === true
  }

  /**
   * Updates the FORWARD policy, and the chain that exempts cluster traffic from it. Rejects with a ProgramError on
   * failure.
   */
  async reconcile(forwardPolicy: DesiredForwardPolicy): Promise<void> {
    const undecidedFamilies = families.filter((family) => isPolicyUndecided(family, forwardPolicy))
    for (const family of undecidedFamilies) this.#recordChange(family, 'switched-on')
    const isLimited = didAgentSetAnyDropPolicy()
    if (!isLimited && !this.#options.expectsDocker && !isDockerPossiblyRunning()) return
    const isNeeded =
      isLimited ||
      this.hasChain ||
      mustAcceptAnnounced(forwardPolicy) ||
      undecidedFamilies.some((family) => !this.#isReadOnly(family))
    if (isNeeded) return this.#update(forwardPolicy, undecidedFamilies)
    if (this.#hasChain !== 'unknown') return
    this.#hasChain = false
    // This host needs no forwarding rules from us, so the update only removes those that an earlier run left behind.
    // Ignore errors, because a host without a working iptables has nothing to remove.
    await this.#update(forwardPolicy, undecidedFamilies).catch(() => undefined)
  }

  async #update(
    forwardPolicy: DesiredForwardPolicy,
    undecidedFamilies: readonly Family[],
  ): Promise<void> {
    const { name, expectsDocker, isGuess, write = runProgram } = this.#options
    const { pools, traffic } = forwardPolicy
    const chain = starlingPassChainName(name)
    const usesIpv6 =
      readSavedForwardingChange(6) !== 'none' || pools.some(({ family }) => family === 6)
    const filters = await readFilterTables(usesIpv6 ? families : [4])
    const hasDocker = expectsDocker || filters.some(hasDockerChains)
    const dockerBridges = [...new Set(filters.flatMap(dockerBridgesIn))].filter(
      (link) => link !== traffic?.bridge,
    )
    let hasChain = false
    for (const filter of filters) {
      const { family } = filter
      const isDue = hasDocker && undecidedFamilies.includes(family) && !this.#isReadOnly(family)
      const isLimited =
        readSavedForwardingChange(family) === 'limited' || (isDue && shouldSetDropPolicy(filter))
      // Detect a firewall reload: the FORWARD policy is back to ACCEPT and our chain is gone. ACCEPT alone is not
      // enough, because the operator may have set it.
      const wasReset =
        isLimited && !isDue && hasAcceptPolicy(filter) && !hasStarlingPassChain(filter)
      // After a firewall reload, wait for Docker to restore its rules before setting the FORWARD policy back to DROP.
      // Without Docker's rules, DROP would cut its containers off from each other.
      if (wasReset && family === 4 && !hasDockerChains(filter)) continue
      const passes = traffic && (isLimited || (hasDocker && mustAcceptAnnounced(forwardPolicy)))
      const own = passes
        ? rulesAcceptingClusterTraffic(traffic, { chain, family, pools, dockerBridges })
        : emptyPassChainRules
      const pass = [
        ...(isLimited ? rulesForUnrelatedTraffic(filter, dockerBridges) : []),
        ...own.pass,
      ]
      const changes =
        isGuess && filter.chains.has(chain)
          ? []
          : commandsToUpdatePassChain(filter, chain, { ...own, pass })
      const drops = (isDue && isLimited) || (wasReset && pass.length > 0)
      await applyFilterTableChanges(
        filter,
        drops ? [...changes, '-P FORWARD DROP'] : changes,
        write,
      )
      if (isDue) this.#recordChange(family, isLimited ? 'limited' : 'left-alone')
      hasChain ||= pass.length > 0
    }
    this.#hasChain = hasChain
  }

  #recordChange(...args: Parameters<typeof recordForwardingChange>): void {
    if (!this.#options.write) recordForwardingChange(...args)
  }

  /**
   * True if the agent cannot write sysctls, as in a container. Call this only after `reconcile()` has tried to write
   * the forwarding marker, because a missing marker is taken as a failed write.
   */
  #isReadOnly(family: Family): boolean {
    return !this.#options.write && readSavedForwardingChange(family) === 'none'
  }
}

/**
 * Records that starling enabled IP forwarding, if nothing else explains why forwarding is on. This is needed after an
 * upgrade from version 0.2.0, which enabled forwarding without recording the change.
 */
export function inferWhoEnabledForwarding(): void {
  for (const family of hasAgentEnabledIpv6Forwarding() ? families : ([4] as const)) {
    const isUnexplained =
      readSavedForwardingChange(family) === 'none' &&
      !isForwardingOff(family) &&
      !isConfiguredAsRouter(family)
    if (isUnexplained) recordForwardingChange(family, 'switched-on')
  }
}

/** Returns the address families for which forwarding is enabled only because of starling. */
export const familiesWhereAgentEnabledForwarding = (): Family[] =>
  families.filter(
    (family) =>
      (readSavedForwardingChange(family) !== 'none' || isForwardingSetByOurSysctlFile(family)) &&
      !isForwardingOff(family) &&
      !isConfiguredAsRouter(family),
  )

/**
 * True if starling set the IPv6 FORWARD policy to DROP. Cleanup must then call `removeForwardPolicyRules` to undo the
 * policy, even if there are no starling rules left to remove.
 */
export const didAgentSetIpv6DropPolicy = (): boolean => readSavedForwardingChange(6) === 'limited'

/**
 * Removes our chain that accepts cluster traffic, and undoes our changes to IPv6 forwarding and its policy. For IPv4,
 * forwarding stays on and the policy stays DROP, as they would with Docker alone. Rejects with a ProgramError on
 * failure.
 */
export async function removeForwardPolicyRules(name: string): Promise<void> {
  const chain = starlingPassChainName(name)
  const filters = await readFilterTables(existingFamilies()).catch((thrown) => {
    // Failing to read the iptables rules matters only if starling has set the FORWARD policy to DROP. Otherwise ignore
    // the error, so that `starling down` does not fail needlessly.
    if (didAgentSetAnyDropPolicy()) throw thrown
    return []
  })
  for (const filter of filters) {
    const hasOtherAgent = filter.chains
      .keys()
      .some((each) => each !== chain && isStarlingPassChain(each))
    await applyFilterTableChanges(
      filter,
      commandsToUpdatePassChain(filter, chain, emptyPassChainRules),
      runProgram,
    )
    if (filter.family === 6 && didAgentSetIpv6DropPolicy() && !hasOtherAgent)
      await undoIpv6(filter, filters.flatMap(dockerBridgesIn))
  }
}

/**
 * Disables IPv6 forwarding and resets the FORWARD policy to ACCEPT. Either step is skipped if another program relies on
 * the current setting.
 */
async function undoIpv6(filter: FilterTable, dockerBridges: readonly string[]): Promise<void> {
  const links = linksWithGlobalIpv6Address()
  const acceptedLinks = [...filter.rules]
    .flatMap(([chain, rules]) => (/^STARLING|INP|OUT/i.test(chain) ? [] : rules))
    .flatMap((rule) => /-i (\S+) .*-j ACCEPT$/.exec(rule)?.[1] ?? [])
  const isUsed = (names: readonly string[]) => names.some((name) => links.includes(name))
  const wouldBeOpen = isConfiguredAsRouter(6) || (isUsed(dockerBridges) && !hasDockerChains(filter))
  const isNeeded = wouldBeOpen || isUsed(acceptedLinks)
  if (!isNeeded) switchForwardingOff(6)
  if (wouldBeOpen || !isNeeded)
    await applyFilterTableChanges(filter, ['-P FORWARD ACCEPT'], runProgram)
  recordForwardingChange(6, 'none')
}

const didAgentSetAnyDropPolicy = (): boolean =>
  families.some((family) => readSavedForwardingChange(family) === 'limited')

const existingFamilies = (): readonly Family[] =>
  didAgentSetIpv6DropPolicy() || linksWithGlobalIpv6Address().length > 0 ? families : [4]

/**
 * True if starling still has to decide on the FORWARD policy: set it to DROP, or leave it alone. The decision is
 * needed only if starling has enabled IP forwarding, or is about to.
 */
function isPolicyUndecided(
  family: Family,
  { pools, switchedOn, traffic }: DesiredForwardPolicy,
): boolean {
  if (readSavedForwardingChange(family) !== 'none')
    return readSavedForwardingChange(family) === 'switched-on'
  const isWanted = traffic !== undefined && pools.some((pool) => pool.family === family)
  return (
    switchedOn.includes(family) ||
    (isWanted && isForwardingOff(family)) ||
    isForwardingSetByOurSysctlFile(family)
  )
}

/** True if we must add accept rules for the networks that this host announces, because `openForward` is on. */
const mustAcceptAnnounced = ({ traffic }: DesiredForwardPolicy): boolean =>
  traffic?.opens === true && traffic.announced.length > 0

/**
 * True if starling should set the FORWARD chain's policy to DROP. The answer depends on the current policy:
 * - ACCEPT: true if Docker would have set DROP, had starling not enabled forwarding first. False on a router.
 * - DROP: true if starling's exemption chain exists, which shows that starling set the policy.
 */
const shouldSetDropPolicy = (filter: FilterTable): boolean =>
  hasAcceptPolicy(filter)
    ? wouldDockerSetDropPolicy() && !isConfiguredAsRouter(filter.family)
    : hasStarlingPassChain(filter)

const hasAcceptPolicy = ({ chains }: FilterTable): boolean =>
  (chains.get('FORWARD') ?? 'ACCEPT') === 'ACCEPT'

/**
 * Returns rules that keep our IPv6 DROP policy from breaking other programs. The rules accept bridged frames, and the
 * traffic of Docker networks that have no ip6tables rules of their own.
 */
function rulesForUnrelatedTraffic(filter: FilterTable, dockerBridges: readonly string[]): string[] {
  if (filter.family === 4) return []
  return [
    // Add this rule only if br_netfilter is already loaded, because `-m physdev` would load that module as a side
    // effect.
    ...(isBridgeNetfilterLoaded() ? ['-m physdev --physdev-is-bridged -j ACCEPT'] : []),
    ...(hasDockerChains(filter)
      ? []
      : dockerBridges.toSorted().flatMap((link) => rulesAcceptingBridgeTraffic(link))),
  ]
}
