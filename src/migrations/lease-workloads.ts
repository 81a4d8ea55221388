/** Recovers the description of a container, which 0.2.0 did not store, from its lease's name and DNS names. */

import { type DnsNames, nomadJobDnsNames } from '../core/addresses/dns-names.ts'
import type { Lease } from '../core/addresses/lease.ts'
import {
  createWorkload,
  nomadWorkload,
  parseComposeName,
  type Workload,
} from '../core/addresses/workload.ts'
import { isDeepEqual } from '../core/step/equal.ts'

export function backfillWorkload(lease: Lease, stored: Workload | undefined): Workload | undefined {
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
