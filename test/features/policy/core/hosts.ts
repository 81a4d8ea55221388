/** Runs agent cores with project isolation enabled, and starts containers on them. */

import assert from 'node:assert/strict'
import { containerDnsNames, nomadJobDnsNames } from '../../../../src/core/addresses/dns-names.ts'
import type { LeaseRequest } from '../../../../src/core/addresses/lease.ts'
import { nomadWorkload, type Workload } from '../../../../src/core/addresses/workload.ts'
import { rulesThatAllowConnection } from '../../../../src/features/policy/core/allowed/network-policy.ts'
import { stateMachineFor } from '../../../../src/features/policy/core/identities/projects/project-policy-source.ts'
import type { LocalContainer } from '../../../../src/features/policy/core/rules/rule-inputs.ts'
import { policyTable } from '../../../../src/features/policy/core/table.ts'
import {
  formatAllocationResult,
  makeLeaseRequest,
} from '../../../core/addresses/allocator-fixture.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../../../core/agent/harness.ts'
import {
  makeClaim,
  makeListHeader,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
} from '../../../core/fixtures.ts'
import { fakeBridgeAndPortsEvent } from '../fake-bridge.ts'

export const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]
export const hostOptionsWithPolicyFeature = {
  stateMachines: [stateMachineFor('projects')],
  featureTables: [policyTable],
}

export function startHost(options: TestHostOptions = {}): [TestCluster, TestHost] {
  const cluster = new TestCluster()
  const host = cluster
    .startHost(a, { ...hostOptionsWithPolicyFeature, ...options })
    .push(fakeBridgeAndPortsEvent())
  cluster.advance(5_000)
  return [cluster, host]
}

export function startHostPair(options: TestHostOptions = {}): [TestCluster, TestHost, TestHost] {
  const [cluster, host] = startHost(options)
  const other = cluster
    .startHost(b, { ...hostOptionsWithPolicyFeature, ...options, hasSeeds: true })
    .push(fakeBridgeAndPortsEvent())
  cluster.connectAll()
  cluster.advance(5_000)
  return [cluster, host, other]
}

export type WorkloadWithDnsNames = Pick<LeaseRequest, 'naming'> & { readonly workload: Workload }

export const withContainerDnsNames = (workload: Workload): WorkloadWithDnsNames => ({
  workload,
  naming: containerDnsNames(workload),
})

export function makeNomadWorkload(
  id: string,
  { namespace = 'default', group = 'web' } = {},
): WorkloadWithDnsNames {
  const workload = nomadWorkload({ namespace, job: id, group })
  return { workload, naming: nomadJobDnsNames(workload) }
}

/**
 * Starts a container and returns its address. A `name` of the form GROUP.JOB makes it part of a Nomad job. A name
 * without a dot gives a standalone container.
 */
export function runContainer(
  [cluster, host]: [TestCluster, TestHost],
  name: string,
  overrides: Partial<LeaseRequest> = {},
): string {
  const [group = '', id] = name.split('.')
  const described = id ? makeNomadWorkload(id, { group }) : withContainerDnsNames({ name })
  const commandId = host.command({
    type: 'allocate',
    request: { ...makeLeaseRequest(name, {}), ...described, ...overrides },
  })
  cluster.settle()
  return formatAllocationResult(host.replies.get(commandId))
}

export const stopContainer = (host: TestHost, name: string): number =>
  host.command({
    type: 'release',
    attachment: makeLeaseRequest(name, {}).attachment,
    address: undefined,
  })

/** Returns the isolation rules that the host has applied for a container. `name` is the container's name or address. */
export const findContainerInAppliedPolicy = (
  host: TestHost,
  name: string,
): LocalContainer | undefined =>
  host.agent
    .view()
    .policy?.containersInKernel?.find(
      (each) => each.name === name || each.addresses[0]?.text === name,
    )

export function isConnectionAllowed(host: TestHost, name: string, from: string): boolean {
  const { ingress, addresses } =
    findContainerInAppliedPolicy(host, name) ?? assert.fail(`no rules for ${name}`)
  const connection = {
    peer: parseAddressOrThrow(from),
    server: addresses[0] ?? parseAddressOrThrow(from),
  }
  return !ingress.rules || rulesThatAllowConnection(ingress.rules, connection).length > 0
}

export const makeRecordWithProjectMembers = (
  node: NodeFixture,
  subnet: string,
  members: string,
  seqno = 1,
) =>
  node.signer(
    makeRecord(node, {
      claims: [makeClaim(subnet)],
      version: { incarnation: 1, seqno },
      lists: [makeListHeader('members', members)],
    }),
  )
