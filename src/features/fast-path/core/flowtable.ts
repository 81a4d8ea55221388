/** Derives the flowtable that this host should have: its devices, and the rules that add connections to it. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { isSubnetOfPool, type Pool } from '../../../core/ip/pool.ts'
import { excludePrefixes, outermostPrefixes, type Prefix } from '../../../core/ip/prefix.ts'
import type { Link } from '../../../core/kernel/route.ts'
import {
  isInterfaceNameUsableInRules,
  type NftTableContents,
} from '../../../core/kernel/tables/table.ts'
import type { CoreConfig } from '../../../core/vocabulary/config.ts'
import { buildOffloadRules } from './rules.ts'

/** A device that is made anew leaves the flowtable, and a flow keeps the MTU that it began with. */
export type FlowtableDevice = Pick<Link, 'name' | 'ifindex' | 'mtu'>

export interface DesiredFlowtable {
  readonly devices: readonly FlowtableDevice[]
  readonly rules: NftTableContents
}

/** `ports` are the containers' ports of the bridge. */
export function deriveFlowtable(
  config: CoreConfig,
  base: Base,
  ports: readonly FlowtableDevice[],
): DesiredFlowtable {
  const { pools, bridge } = config
  const links = linksToOtherHosts(config, base)
  return {
    // The bridge itself stays out, because its packets have not yet passed the check of their source address.
    devices: [...links, ...portsThatMayBypassRules(ports, base)]
      .filter(({ name }) => isInterfaceNameUsableInRules(name))
      .map(({ name, ifindex, mtu }) => ({ name, ifindex, mtu })),
    rules: buildOffloadRules({
      pools,
      bridge,
      links: links.map(({ name }) => name).filter(isInterfaceNameUsableInRules),
      ownSubnets: outermostPrefixes(base.kernel.subnets),
      remoteSubnets: pools.flatMap((pool) => remoteSubnetsIn(pool, base)),
    }),
  }
}

/** Returns why no connection may take the fast path at present, or undefined if nothing prevents that. */
export function reasonToOffloadNothing(
  { bridge }: CoreConfig,
  { kernel, own, featureViews }: Base,
): string | undefined {
  if (kernel.isPurged) return "starling's rules have been removed from this host"
  if (!isInterfaceNameUsableInRules(bridge)) return `no rule can name the bridge ${bridge}`
  if (own.uplink.name === bridge) return `the bridge ${bridge} also carries the LAN`
  if (featureViews.isIsolationIdle?.() === false && !featureViews.enforcedPolicy?.())
    return 'isolation is not in effect yet'
  return undefined
}

/**
 * The kill switch drops plaintext only after our rule has seen it, and would see no later packet of the flow. So a host
 * that encrypts offloads nothing but what goes through WireGuard.
 */
function linksToOtherHosts(
  { bridge, encryption, wireguardDevice }: CoreConfig,
  { kernel }: Base,
): Link[] {
  return kernel.forwardingInterfaces
    .filter((name) => (encryption ? name === wireguardDevice : name !== bridge))
    .flatMap((name) => kernel.interfaces.linkNamed(name) ?? [])
}

/**
 * The kernel ties a flow to the port on which the bridge has last seen the container's MAC address. Under isolation, a
 * port therefore qualifies only if the rules hold it to its own MAC address.
 */
function portsThatMayBypassRules(
  ports: readonly FlowtableDevice[],
  { featureViews }: Base,
): readonly FlowtableDevice[] {
  const policy = featureViews.enforcedPolicy?.()
  if (!policy) return ports
  const names = new Set(policy.containers.map(({ port }) => port?.name))
  return ports.filter(({ name }) => names.has(name))
}

/** Leaves out the parts of a subnet that another program routes elsewhere, such as to a LAN inside the pool. */
function remoteSubnetsIn(pool: Pool, { kernel }: Base): Prefix[] {
  const local = kernel
    .localNetworks(pool.prefix)
    .filter(({ length }) => length >= pool.subnetLength)
  return kernel.reachablePrefixes
    .filter((prefix) => isSubnetOfPool(pool, prefix))
    .flatMap((subnet) => excludePrefixes(subnet, local))
}
