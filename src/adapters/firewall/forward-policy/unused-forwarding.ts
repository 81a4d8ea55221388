/** Switches IP forwarding off again where starling has switched it on, and nothing else has come to rely on it. */

import type { Family } from '../../../core/ip/address.ts'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import { forwardingSysctls } from '../../../core/text/forwarding-sysctls.ts'
import { findFiles } from '../config-files.ts'
import { isNamedByDocker } from '../docker/bridges.ts'
import {
  familiesWhereAgentEnabledForwarding,
  readSavedForwardingChange,
  recordForwardingChange,
  switchForwardingOff,
} from './forwarding-change.ts'
import { ifindexOf, listBridges, networksOf, readSourceNatRules } from './guest-bridges.ts'
import {
  findUnreadableRouterConfig,
  isDockerPossiblyRunning,
  linksWithGlobalIpv6Address,
} from './host-settings.ts'

/**
 * Sorts the families in which only starling is known to have switched forwarding on. A program that needs forwarding
 * switches it on when it starts, which leaves no trace if starling did so first. Such a program shows itself by NAT, or
 * by a bridge that is younger than the agent's `bridge`.
 *
 * Rejects if it cannot tell. The rules must then stay, because they may be all that limits forwarding.
 */
export async function classifyForwarding(
  bridge: string,
): Promise<Partial<Record<'unused' | 'inherited', Family[]>>> {
  // Docker's forwarding, and that behind a policy of ours, goes with the policy of FORWARD.
  const families = familiesWhereAgentEnabledForwarding()
    .filter((v) => readSavedForwardingChange(v) !== 'limited')
    .filter((v) => v === 6 || !isDockerPossiblyRunning())
  if (families.length === 0) return {}
  const bridges = await listBridges()
  const others = bridges.filter((link) => link !== bridge)
  if (others.some(isStarlingBridgeName)) return {}
  const nat = await readSourceNatRules('iptables')
  // Tailscale and CNI's portmap have a rule for marked packets whether or not they route.
  const hasNat = nat.rules.some((rule) => !/\bmark\b/.test(rule))
  const ownIndex = bridges.includes(bridge) ? ifindexOf(bridge) : 0
  const guests = others.filter(
    (link) => hasNat || isNamedByDocker(link) || ifindexOf(link) > ownIndex,
  )
  const isInUse = {
    4: hasNat || guests.some((link) => networksOf(link).length > 0),
    6: guests.some((link) => linksWithGlobalIpv6Address().includes(link)),
  }
  const groups = Object.groupBy(families, (family) => (isInUse[family] ? 'inherited' : 'unused'))
  if (!groups.unused) return groups
  const unreadable = nat.isComplete
    ? findUnreadableRouterConfig()
    : 'the rules for NAT, by iptables-save or nft'
  if (!unreadable) return groups
  const settings = groups.unused.map((family) => `${forwardingSysctls[family]}=0`)
  // The kernel starts to accept redirects when IPv4 forwarding ends.
  if (groups.unused.includes(4)) settings.push('net.ipv4.conf.all.accept_redirects=0')
  throw new Error(
    `starling cannot read ${unreadable}, and so cannot tell whether another program needs forwarding: fix that, or run sysctl -w ${settings.join(' ')} if none does`,
  )
}

/** A bridge of the operator also has the uplink among its ports. */
export const hasContainersOn = (bridge: string): boolean =>
  findFiles([`sys/class/net/${bridge}/brif/${isStarlingBridgeName(bridge) ? '' : 'veth'}*`], '/')
    .length > 0

export function releaseForwarding(family: Family): void {
  switchForwardingOff(family)
  disownForwarding(family)
}

/** From now on, forwarding counts as another program's, as it would without starling. */
export const disownForwarding = (family: Family): void => recordForwardingChange(family, 'none')
