/** Runs agent cores that share labels, and starts containers on them. */

import assert from 'node:assert/strict'
import { containerDnsNames } from '../../../../src/core/addresses/dns-names.ts'
import type { Workload } from '../../../../src/core/addresses/workload.ts'
import type { FeatureStateMachineFactory } from '../../../../src/core/agent/feature-state-machine.ts'
import {
  type LabelsView,
  SharedLabels,
} from '../../../../src/features/labels/core/shared-labels.ts'
import {
  formatAllocationResult,
  makeLeaseRequest,
} from '../../../core/addresses/allocator-fixture.ts'
import type { TestCluster, TestHost } from '../../../core/agent/harness.ts'

export const sharing =
  (...prefixes: readonly string[]): FeatureStateMachineFactory =>
  (context, base) =>
    new SharedLabels(context, base, prefixes)

export const labelsOf = (host: TestHost): LabelsView => host.agent.view().labels ?? assert.fail()

export const namesListedBy = (host: TestHost): string[] =>
  labelsOf(host)
    .containers.map(({ name }) => name)
    .sort()

export const site = (name: string, more: Workload = {}): Workload => ({
  name,
  sharedLabels: [['traefik.enable', 'true']],
  ports: ['80/tcp'],
  bootId: 'boot',
  ...more,
})

/** Starts the container or describes it again, and returns its address. */
export function describeContainer(
  cluster: TestCluster,
  host: TestHost,
  workload: Workload,
): string {
  const details = { workload, naming: containerDnsNames(workload) }
  const request = { ...makeLeaseRequest(workload.name ?? '', {}), ...details }
  const id = host.command({ type: 'allocate', request })
  cluster.settle()
  for (const { attachment, address } of host.agent.view().ipam.of(request.attachment))
    host.command({ type: 'describe', attachment, address, details })
  cluster.settle()
  return formatAllocationResult(host.replies.get(id))
}
