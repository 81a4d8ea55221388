/**
 * Fixtures for simulated hosts that run three features together: DNS names, isolation and services. Provides the
 * features' core modules, and containers that use all three.
 */

import { nomadJobDnsNames } from '../../../src/core/addresses/dns-names.ts'
import type { LeaseDetails } from '../../../src/core/addresses/lease.ts'
import { nomadWorkload, type Workload } from '../../../src/core/addresses/workload.ts'
import type { FeatureStateMachineFactory } from '../../../src/core/agent/feature-state-machine.ts'
import { features } from '../../../src/features/features.ts'
import { createStateMachine as createNames } from '../../../src/features/names/core/names.ts'
import { stateMachineFor } from '../../../src/features/policy/core/identities/projects/project-policy-source.ts'
import { servicesFeatureFactory } from '../../../src/features/services/core/services.ts'
import { fakeBridgeAndPortsEvent } from '../policy/fake-bridge.ts'

/** Creates the policy feature, and gives it fake bridge ports. Simulated hosts have no adapter to read real ones. */
const createPolicyWithFakeLinks: FeatureStateMachineFactory = (context, base) => {
  const stateMachine = stateMachineFor('projects')(context, base)
  context.createTimer('links', () => stateMachine.handle(fakeBridgeAndPortsEvent())).dueIn(1)
  return stateMachine
}

export const factoriesOfFeaturesUnderTest = [
  createPolicyWithFakeLinks,
  servicesFeatureFactory({ mac: '', absent: [], isolate: 'projects' }),
  createNames,
]

export const nftTablesOfFeatures = features.flatMap((feature) => feature.tables ?? [])

/** Describes a container in the `backend` group of a Nomad job, with a service address. */
export function serviceBackendFixture(
  job: string,
  overrides: Workload = {},
): Pick<LeaseDetails, 'naming'> & { workload: Workload } {
  const labels = [['starling.address', 'auto'] as const]
  const workload = {
    ...nomadWorkload({ namespace: 'default', job, group: 'backend' }),
    labels,
    ...overrides,
  }
  return { workload, naming: nomadJobDnsNames(workload) }
}
