/** Runs agent cores with project isolation enabled, and starts containers on them. */

import assert from 'node:assert/strict'
import type { LeaseRequest } from '../../../../src/core/addresses/lease.ts'
import { containerNaming, jobNaming } from '../../../../src/core/addresses/naming.ts'
import { nomadWorkload, type Workload } from '../../../../src/core/addresses/workload.ts'
import { rulesFor } from '../../../../src/features/policy/core/isolation.ts'
import type { LocalContainer } from '../../../../src/features/policy/core/layout.ts'
import { createPart } from '../../../../src/features/policy/core/projects.ts'
import { policyTable } from '../../../../src/features/policy/core/table.ts'
import { requestOf, textOf } from '../../../core/addresses/desk.ts'
import { type Host, type HostOptions, Table } from '../../../core/agent/harness.ts'
import {
  addressOf,
  claimOf,
  nodesInOrder,
  recordOf,
  type Specimen,
} from '../../../core/specimens.ts'
import { linksRead } from '../links.ts'

export const [a, b, c] = nodesInOrder(3) as [Specimen, Specimen, Specimen]
export const options = { parts: [createPart], tables: [policyTable] }

export function started(more: HostOptions = {}): [Table, Host] {
  const table = new Table()
  const host = table.running(a, { ...options, ...more }).push(linksRead())
  table.pass(5_000)
  return [table, host]
}

export function startedPair(more: HostOptions = {}): [Table, Host, Host] {
  const [table, host] = started(more)
  const other = table.running(b, { ...options, ...more, seeded: true }).push(linksRead())
  table.connectAll()
  table.pass(5_000)
  return [table, host, other]
}

export type Described = Pick<LeaseRequest, 'naming'> & { readonly workload: Workload }

export const container = (workload: Workload): Described => ({
  workload,
  naming: containerNaming(workload),
})

export function job(id: string, { namespace = 'default', group = 'web' } = {}): Described {
  const workload = nomadWorkload({ namespace, job: id, group })
  return { workload, naming: jobNaming(workload) }
}

/**
 * Starts a container and returns its address. `name` is GROUP.JOB for a Nomad job, or a plain name for a container
 * without a project.
 */
export function run(
  [table, host]: [Table, Host],
  name: string,
  more: Partial<LeaseRequest> = {},
): string {
  const [group = '', id] = name.split('.')
  const described = id ? job(id, { group }) : container({ name })
  const asked = host.command({
    type: 'allocate',
    request: { ...requestOf(name, {}), ...described, ...more },
  })
  table.settle()
  return textOf(host.replies.get(asked))
}

export const stop = (host: Host, name: string): number =>
  host.command({ type: 'release', attachment: requestOf(name, {}).attachment, address: undefined })

/** Returns the rules written for a container, looked up by name or by address. */
export const written = (host: Host, name: string): LocalContainer | undefined =>
  host.agent
    .view()
    .policy?.written?.find((each) => each.name === name || each.addresses[0]?.text === name)

export function admits(host: Host, name: string, from: string): boolean {
  const { ingress, addresses } = written(host, name) ?? assert.fail(`no rules for ${name}`)
  const connection = { peer: addressOf(from), server: addresses[0] ?? addressOf(from) }
  return !ingress.rules || rulesFor(ingress.rules, connection).length > 0
}

export const listing = (node: Specimen, subnet: string, members: string, seqno = 1) =>
  node.seal(
    recordOf(node, {
      claims: [claimOf(subnet)],
      version: { incarnation: 1, seqno },
      extensions: [['members', members]],
    }),
  )
