/** Serializes the lease fields that have no column in the `leases` table, and so go into the `meta` table. */

import { toDnsNames } from '../../core/addresses/dns-names.ts'
import type { Lease, LeaseDetails } from '../../core/addresses/lease.ts'
import { backfillWorkload } from '../../migrations/lease-workloads.ts'
import { parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'

/**
 * The key prefixes for extra lease data in the `meta` table. A key is a prefix followed by the lease's address, such
 * as `names 10.48.0.2`.
 */
export const leaseMetadataKinds = ['names', 'details'] as const

export type SerializedLeaseDetails = Readonly<
  Record<(typeof leaseMetadataKinds)[number], string | undefined>
>

/** Details begin with their lease's start time. Those with another time belong to an earlier lease of the address. */
export function serializeLeaseDetails({
  sinceMs,
  naming,
  workload,
  port,
  former,
}: Lease): SerializedLeaseDetails {
  return {
    names: naming && [sinceMs, naming.project, ...naming.names].join(' '),
    details:
      (workload || port || former) && `${sinceMs} ${JSON.stringify({ workload, port, former })}`,
  }
}

export function withStoredLeaseDetails(
  lease: Lease,
  { names = '', details = '' }: SerializedLeaseDetails,
): Lease {
  const start = `${lease.sinceMs} `
  const [, project, ...rest] = names.split(' ')
  const naming = names.startsWith(start) ? toDnsNames(rest, project) : undefined
  const stored: LeaseDetails = details.startsWith(start)
    ? parseObjectOrEmpty(details.slice(start.length))
    : {}
  const { port, former } = stored
  const workload = backfillWorkload({ ...lease, ...(naming && { naming }) }, stored.workload)
  return {
    ...lease,
    ...(naming && { naming }),
    ...(workload && { workload }),
    ...(port && { port }),
    ...(former && { former }),
  }
}
