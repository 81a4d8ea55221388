/** Converts containers' address leases to API messages. */

import type { Lease } from '../core/addresses/lease.ts'
import { containsAddress } from '../core/ip/prefix.ts'
import type { AgentView, SubnetView } from '../core/vocabulary/view.ts'
import type { FormerSubnetUsageInfo, LeaseInfo, SubnetUseInfo } from '../wire/proto/starling.ts'

type ViewWithKeptLeases = Pick<AgentView, 'kept'>

export function toLeaseInfoList(
  leases: readonly Lease[],
  { kept }: ViewWithKeptLeases,
): LeaseInfo[] {
  const lostTo = new Map(kept.map((each) => [each.lease.address.text, each.lostTo]))
  return leases.map((lease) => toLeaseInfo(lease, lostTo.get(lease.address.text)))
}

/**
 * Converts a lease to its API message. `lostTo` is:
 * - undefined if this node still owns the lease's subnet;
 * - empty if the subnet is lost, but the container may keep its address;
 * - the name of the address's new owner, if another node has taken the address.
 */
const toLeaseInfo = (lease: Lease, lostTo: string | undefined): LeaseInfo => ({
  address: lease.address.text,
  subnet: lease.subnet.text,
  door: lease.attachment.door,
  network: lease.attachment.network,
  id: lease.attachment.id,
  interface: lease.attachment.ifname,
  name: lease.name,
  since: formatTimestamp(lease.sinceMs),
  mac: lease.mac,
  standing: lostTo === undefined ? 'current' : lostTo === '' ? 'kept' : 'lost',
  lostTo: lostTo ?? '',
  names: lease.naming?.names ?? [],
})

export function summarizeFormerSubnets({
  kept,
  claims,
}: ViewWithKeptLeases & Pick<AgentView, 'claims'>): FormerSubnetUsageInfo[] {
  const subnets = [...new Set(kept.map(({ lease }) => lease.subnet.text))]
  return subnets.map((prefix) => {
    const inside = kept.filter(({ lease }) => lease.subnet.text === prefix)
    const [first] = inside
    const winner = claims.find(
      ({ claim, standing }) =>
        standing === 'winner' &&
        first !== undefined &&
        containsAddress(claim.prefix, first.lease.address),
    )
    const lost = inside.filter(({ lostTo }) => lostTo !== '').length
    return { prefix, holder: winner?.name ?? '', addresses: inside.length, lost }
  })
}

/**
 * Converts a subnet's address counts to their API form. The counts are capped, because the size of an IPv6 subnet may
 * exceed the largest safe integer.
 */
export const toSubnetUseInfo = (view: SubnetView): SubnetUseInfo => ({
  prefix: view.prefix.text,
  gateway: view.gateway.text,
  size: clampToSafeInteger(view.size),
  used: view.used,
  resting: view.resting,
  free: clampToSafeInteger(view.free),
  withheld: view.withheld,
})

const clampToSafeInteger = (count: bigint): number =>
  Math.min(Number(count), Number.MAX_SAFE_INTEGER)

/**
 * Formats a timestamp as ISO 8601. Returns an empty string if it is out of range, as a broken node's timestamp may be.
 */
export function formatTimestamp(ms: number): string {
  const date = new Date(ms)
  return Number.isNaN(date.getTime()) ? '' : date.toISOString()
}
