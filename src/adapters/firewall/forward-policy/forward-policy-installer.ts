/**
 * Sets the FORWARD policy to DROP on Docker's behalf.
 *
 * Docker sets DROP only if it enables IP forwarding itself, so the host would stay open if starling enabled forwarding
 * first. Once Docker is running or about to start, starling therefore sets DROP and, in the same atomic update, adds a
 * chain that accepts cluster traffic. The policy is set only once per boot, so that the operator can still change it.
 */

import type { Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { DesiredForwardPolicy } from '../../../core/kernel/resources.ts'
import { dockerBridgesInIptables, hasDockerChains } from '../docker/bridges.ts'
import { doesUfwDenyRouting } from '../frontends/ufw.ts'
import { areForwardedPacketsMarked } from '../own-tables.ts'
import { type FirewallCommandRunner, runProgram } from '../program.ts'
import { applyFilterTableChanges, type FilterTable, readFilterTables } from './filter-table.ts'
import {
  didGuestsComeFirst,
  hasAgentEnabledIpv6Forwarding,
  isForwardingOff,
  readSavedForwardingChange,
  recordForwardingChange,
  recordThatGuestsCameFirst,
  switchForwardingOff,
} from './forwarding-change.ts'
import { findGuestBridges, isOlderThanDocker, listBridges } from './guest-bridges.ts'
import {
  isBridgeNetfilterLoaded,
  isConfiguredAsRouter,
  isDockerPossiblyRunning,
  isForwardingSetByOurSysctlFile,
  linksWithGlobalIpv6Address,
  wouldDockerSetDropPolicy,
} from './host-settings.ts'
import { hasOperatorsFirewall } from './operators-firewall.ts'
import {
  commandsToUpdatePassChain,
  emptyPassChainRules,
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
   * Updates the FORWARD policy, and the chain that exempts cluster traffic from it. Returns the families in which it
   * has set the policy to DROP. Rejects with a ProgramError on failure.
   */
  async reconcile(forwardPolicy: DesiredForwardPolicy): Promise<Family[]> {
    const undecidedFamilies = families.filter((family) => isPolicyUndecided(family, forwardPolicy))
    for (const family of undecidedFamilies) this.#recordChange(family, 'switched-on')
    const isLimited = didAgentSetAnyDropPolicy()
    if (!isLimited && !this.#options.expectsDocker && !isDockerPossiblyRunning()) return []
    const isNeeded =
      isLimited || this.hasChain || undecidedFamilies.some((family) => !this.#isReadOnly(family))
    if (isNeeded) return this.#update(forwardPolicy, undecidedFamilies)
    if (this.#hasChain !== 'unknown') return []
    this.#hasChain = false
    // This host needs no forwarding rules from us, so the update only removes those that an earlier run left behind.
    // Ignore errors, because a host without a working iptables has nothing to remove.
    return this.#update(forwardPolicy, undecidedFamilies).catch(() => [])
  }

  async #update(
    forwardPolicy: DesiredForwardPolicy,
    undecidedFamilies: readonly Family[],
  ): Promise<Family[]> {
    const { name, expectsDocker, isGuess, write = runProgram } = this.#options
    const { pools, traffic } = forwardPolicy
    const chain = starlingPassChainName(name)
    const usesIpv6 =
      readSavedForwardingChange(6) !== 'none' || pools.some(({ family }) => family === 6)
    const filters = await readFilterTables(usesIpv6 ? families : [4])
    const hasDocker = expectsDocker || filters.some(hasDockerChains)
    const dockerBridges = dockerBridgesIn(filters).filter((link) => link !== traffic?.bridge)
    const hasMarks = Boolean(traffic?.announced.length) && (await areForwardedPacketsMarked(name))
    let guestBridges: string[] | undefined
    const dropPoliciesSet: Family[] = []
    let hasChain = false
    for (const filter of filters) {
      const { family } = filter
      const isDue = hasDocker && undecidedFamilies.includes(family) && !this.#isReadOnly(family)
      // Detect a firewall reload: the FORWARD policy is back to ACCEPT and our chain is gone. ACCEPT alone is not
      // enough, because the operator may have set it.
      const wasReset =
        readSavedForwardingChange(family) === 'limited' &&
        hasAcceptPolicy(filter) &&
        !hasStarlingPassChain(filter)
      // After a firewall reload, wait for Docker to restore its rules before setting the FORWARD policy back to DROP.
      // Without Docker's rules, DROP would cut its containers off from each other.
      if (wasReset && family === 4 && !hasDockerChains(filter)) continue
      const isLimited =
        isDue || wasReset
          ? shouldSetDropPolicy(filter)
          : readSavedForwardingChange(family) === 'limited'
      // Once ufw denies routing, the policy is the operator's, and we make no exceptions from it.
      const isOurPolicy = isLimited && !doesUfwDenyRouting(filter)
      const own =
        traffic && isOurPolicy
          ? rulesAcceptingClusterTraffic(traffic, { chain, family, pools, dockerBridges, hasMarks })
          : emptyPassChainRules
      if (isOurPolicy)
        guestBridges ??= await this.#findGuestBridges(filters, dockerBridges, traffic?.bridge ?? '')
      const pass = [
        ...(isOurPolicy
          ? await rulesForUnrelatedTraffic(filter, { pools, dockerBridges, guestBridges })
          : []),
        ...own.pass,
      ]
      const changes =
        isGuess && filter.chains.has(chain)
          ? []
          : commandsToUpdatePassChain(filter, chain, { ...own, pass })
      const drops = isLimited && hasAcceptPolicy(filter) && (isDue || (wasReset && pass.length > 0))
      await applyFilterTableChanges(
        filter,
        drops ? [...changes, '-P FORWARD DROP'] : changes,
        write,
      )
      if (drops) dropPoliciesSet.push(family)
      if (isDue || wasReset) this.#recordChange(family, isLimited ? 'limited' : 'left-alone')
      hasChain ||= pass.length > 0
    }
    this.#hasChain = hasChain
    return dropPoliciesSet
  }

  /** Finds the bridges with guests, and records if one of them is there before Docker starts. */
  async #findGuestBridges(
    [ipv4]: readonly FilterTable[],
    dockerBridges: readonly string[],
    ownBridge: string,
  ): Promise<string[]> {
    const found = await findGuestBridges([...dockerBridges, ownBridge], ipv4?.program ?? 'iptables')
    // Once dockerd runs, one of its own bridges can look like that for a moment.
    const isBeforeDocker = ipv4 && !hasDockerChains(ipv4) && found.some(isOlderThanDocker)
    if (isBeforeDocker && !this.#options.write) recordThatGuestsCameFirst()
    return found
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

export interface ForwardPolicyRemoval {
  /** The families in which the policy has been set back to ACCEPT. */
  readonly reopened: readonly Family[]
  /** The families in which no change of ours is left, so that their marker can be cleared. */
  readonly undone: readonly Family[]
}

/**
 * Removes our chain that accepts cluster traffic, and undoes our changes to IPv6 forwarding and its policy. For IPv4,
 * forwarding stays on and the policy stays DROP, unless Docker alone would have left it at ACCEPT. The marker stays, so
 * the next agent sets the policy again, as after a firewall reload. Rejects with a ProgramError on failure.
 */
export async function removeForwardPolicyRules(name: string): Promise<ForwardPolicyRemoval> {
  const chain = starlingPassChainName(name)
  const filters = await readFilterTables(existingFamilies()).catch((thrown) => {
    // Failing to read the iptables rules matters only if starling has set the FORWARD policy to DROP. Otherwise ignore
    // the error, so that `starling down` does not fail needlessly.
    if (didAgentSetAnyDropPolicy()) throw thrown
    return []
  })
  const reopened: Family[] = []
  const undone: Family[] = []
  for (const filter of filters) {
    const { family, saveOutput } = filter
    const hasOtherAgent = filter.chains
      .keys()
      .some((each) => each !== chain && isStarlingPassChain(each))
    const undoes = readSavedForwardingChange(family) === 'limited' && !hasOtherAgent
    const isAcceptRight =
      undoes && (family === 4 ? didGuestsComeFirst() : await undoIpv6(filter, filters))
    // A firewall that was enabled later wants the policy too.
    const reopens =
      isAcceptRight && !hasAcceptPolicy(filter) && !hasOperatorsFirewall(saveOutput, family)
    const changes = commandsToUpdatePassChain(filter, chain, emptyPassChainRules)
    await applyFilterTableChanges(
      filter,
      reopens ? [...changes, '-P FORWARD ACCEPT'] : changes,
      runProgram,
    )
    if (reopens) reopened.push(family)
    if (undoes && (family === 6 || reopens)) undone.push(family)
  }
  return { reopened, undone }
}

/** For a host that leaves the cluster: nothing sets the policy again afterwards. */
export function clearForwardingMarker({ undone }: ForwardPolicyRemoval): void {
  for (const family of undone) recordForwardingChange(family, 'none')
}

/**
 * Disables IPv6 forwarding, unless another program relies on it. Returns true if the policy of FORWARD would be ACCEPT
 * without starling.
 */
async function undoIpv6(filter: FilterTable, filters: readonly FilterTable[]): Promise<boolean> {
  const dockerBridges = dockerBridgesIn(filters)
  const guestBridges = await findGuestBridges(dockerBridges, filters[0]?.program ?? 'iptables')
  const links = linksWithGlobalIpv6Address()
  const acceptedLinks = [...filter.rules]
    .flatMap(([chain, rules]) => (/^STARLING|INP|OUT/i.test(chain) ? [] : rules))
    .flatMap((rule) => /-i (\S+) .*-j ACCEPT$/.exec(rule)?.[1] ?? [])
  const isUsed = (names: readonly string[]) => names.some((name) => links.includes(name))
  const wouldBeOpen =
    isConfiguredAsRouter(6) ||
    isUsed(guestBridges) ||
    (isUsed(dockerBridges) && !hasDockerChains(filter))
  const isNeeded = wouldBeOpen || isUsed(acceptedLinks)
  if (!isNeeded) switchForwardingOff(6)
  return wouldBeOpen || !isNeeded
}

/** Returns the bridges of Docker's networks, except internal ones. */
const dockerBridgesIn = (filters: readonly FilterTable[]): string[] => [
  ...new Set(
    filters
      .flatMap(dockerBridgesInIptables)
      .flatMap(({ name, isInternal }) => (isInternal ? [] : name)),
  ),
]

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
 * Returns rules that keep our DROP policy from breaking other programs.
 *
 * With IPv4, Docker would have set the same policy, unless a program with guests switched forwarding on first. With
 * IPv6, the rules also accept bridged frames, and the traffic of Docker networks that have no ip6tables rules.
 */
async function rulesForUnrelatedTraffic(
  filter: FilterTable,
  {
    pools,
    dockerBridges,
    guestBridges = [],
  }: {
    readonly pools: readonly Prefix[]
    readonly dockerBridges: readonly string[]
    readonly guestBridges: readonly string[] | undefined
  },
): Promise<string[]> {
  const guests = guestBridges.flatMap((link) => rulesAcceptingBridgeTraffic(link))
  if (filter.family === 4) return didGuestsComeFirst() ? guests : []
  const pool = pools.find(({ family }) => family === 6)
  const bridges = isBridgeNetfilterLoaded() ? await listBridges() : []
  return [
    ...guests,
    // `-m physdev` would match bridged frames exactly, but nft cannot load a saved ruleset that has it.
    ...bridges.map((link) => `${pool ? `! -d ${pool.text} ` : ''}-i ${link} -o ${link} -j ACCEPT`),
    ...(hasDockerChains(filter)
      ? []
      : dockerBridges.toSorted().flatMap((link) => rulesAcceptingBridgeTraffic(link))),
  ]
}
