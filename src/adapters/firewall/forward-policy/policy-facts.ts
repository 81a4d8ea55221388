/** Reads what the plan for the policy of FORWARD must know besides the firewall's rules. */

import type { Family } from '../../../core/ip/address.ts'
import { dockerBridgesInIptables, hasDockerChains } from '../docker/bridges.ts'
import type { IptablesSnapshot } from '../iptables-variants.ts'
import { didGuestsComeFirst, type ForwardingChangeByAgent } from './forwarding-change.ts'
import { findGuestBridges, isOlderThanDocker, listBridges } from './guest-bridges.ts'
import {
  isBridgeNetfilterLoaded,
  linksWithGlobalIpv6Address,
  wouldDockerSetDropPolicy,
} from './host-settings.ts'

export interface PolicyScope {
  readonly markers: Readonly<Record<Family, ForwardingChangeByAgent>>
  /** True if dockerd is about to start, in which case its chains may not exist yet. */
  readonly expectsDocker: boolean
  readonly bridge: string
}

export interface PolicyFacts extends PolicyScope {
  /** The variant of iptables that Docker uses, or will use, in each family that was read. */
  readonly variants: readonly IptablesSnapshot[]
  readonly wouldDockerDrop: boolean
  /** The bridges of Docker's networks, except internal ones and starling's. */
  readonly dockerBridges: readonly string[]
  readonly guestBridges: readonly string[]
  readonly didGuestsComeFirst: boolean
  /** The bridges whose own frames traverse FORWARD. */
  readonly filteredBridges: readonly string[]
  readonly linksWithIpv6: readonly string[]
}

export async function readPolicyFacts(
  scope: PolicyScope,
  iptables: readonly IptablesSnapshot[],
  { isLegacyDefault }: { readonly isLegacyDefault: boolean },
): Promise<PolicyFacts> {
  const isLegacy = ({ program }: IptablesSnapshot) => program.endsWith('-legacy')
  // In a container, or with Docker from a snap, the default variant may not be Docker's.
  const ofDocker = iptables.filter(({ family, filter }) => family === 4 && hasDockerChains(filter))
  const usesLegacy = ofDocker.length === 1 ? ofDocker.some(isLegacy) : isLegacyDefault
  const variants = iptables.filter((each) => isLegacy(each) === usesLegacy)
  const dockerBridges = variants
    .flatMap(({ filter }) => dockerBridgesInIptables(filter))
    .flatMap(({ name, isInternal }) => (isInternal || name === scope.bridge ? [] : name))
  const guestBridges = await findGuestBridges(
    [...dockerBridges, scope.bridge],
    variants[0]?.program ?? 'iptables',
  )
  return {
    ...scope,
    variants,
    wouldDockerDrop: wouldDockerSetDropPolicy(),
    dockerBridges: [...new Set(dockerBridges)].sort(),
    guestBridges,
    // Once dockerd runs, one of its own bridges can look like a guests' bridge for a moment.
    didGuestsComeFirst:
      didGuestsComeFirst() || (ofDocker.length === 0 && guestBridges.some(isOlderThanDocker)),
    filteredBridges: isBridgeNetfilterLoaded() ? await listBridges() : [],
    linksWithIpv6: linksWithGlobalIpv6Address(),
  }
}
