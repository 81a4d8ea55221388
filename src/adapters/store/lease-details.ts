/**
 * Serializes the lease fields that have no column in the `leases` table. They go into the `meta` table instead of new
 * columns, so that older agent versions can still write to the database.
 */

import { type DnsNames, nomadJobDnsNames, toDnsNames } from '../../core/addresses/dns-names.ts'
import type { Lease, LeaseDetails } from '../../core/addresses/lease.ts'
import {
  createWorkload,
  nomadWorkload,
  parseComposeName,
  type Workload,
} from '../../core/addresses/workload.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import { parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'

/**
 * The key prefixes for extra lease data in the `meta` table. A key is a prefix followed by the lease's address, such
 * as `names 10.48.0.2`.
 */
export const leaseMetadataKinds = ['names', 'details'] as const

export type SerializedLeaseDetails = Readonly<
  Record<(typeof leaseMetadataKinds)[number], string | undefined>
>

/**
 * Serializes a lease's details, together with the lease's start time (`sinceMs`).
 *
 * After a downgrade, an older agent may replace the lease but leave the old details behind. A start time that differs
 * from the lease's shows that the details are stale.
 */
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

/**
 * Fills in the container metadata that version 0.2.0 did not store. It is recovered from the lease's name and DNS
 * names.
 */
function backfillWorkload(lease: Lease, stored: Workload | undefined): Workload | undefined {
  const { naming, attachment } = lease
  const isCni = attachment.door === 'cni'
  if (stored?.name !== undefined || !(stored || (isCni && naming))) return stored
  return {
    ...stored,
    ...((isCni && inferNomadWorkload(lease)) || (naming && inferContainerWorkload(naming))),
  }
}

/**
 * Works out which Nomad job and group a lease belongs to, from its name: NAMESPACE/JOB/GROUP. JOB and GROUP may
 * themselves contain slashes, so this tries every split, and picks one that yields the lease's DNS names.
 */
function inferNomadWorkload({ name, naming, attachment: { ifname } }: Lease): Workload | undefined {
  const [namespace = '', ...parts] = name.split('/').slice(0, ifname === 'eth0' ? undefined : -1)
  const candidates = parts.slice(1).map((_, at) => {
    const job = parts.slice(0, at + 1).join('/')
    const group = parts.slice(at + 1).join('/')
    return nomadWorkload({ namespace, job, group })
  })
  return candidates.findLast((each) => isDeepEqual(nomadJobDnsNames(each), naming))
}

function inferContainerWorkload({ names: [name = '', ...others], project }: DnsNames): Workload {
  const aliases = others.map((each) => (project ? each.slice(0, -project.length - 1) : each))
  return createWorkload({ name, aliases, project, ...(project && parseComposeName(name, aliases)) })
}
