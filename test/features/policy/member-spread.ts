/**
 * Measures, in a simulation, how long it takes until every host's isolation rules allow traffic from a new container.
 * Each host starts one container a minute. The argument is the number of hosts.
 */

import { measurePropagation } from '../../../simulations/sim/propagation.ts'
import { median } from '../../../simulations/statistics.ts'
import type { FeatureStateMachineFactory } from '../../../src/core/agent/feature-state-machine.ts'
import { stateMachineFor } from '../../../src/features/policy/core/identities/projects/project-policy-source.ts'
import { fakeBridgeAndPortsEvent } from './fake-bridge.ts'

const nodes = Number(process.argv[2] ?? 64)

/**
 * Creates the network policy feature and sends it a fake `links-read` event, because simulated hosts have no bridge
 * ports to read.
 */
const createPolicyWithFakeLinks: FeatureStateMachineFactory = (context, base) => {
  const stateMachine = stateMachineFor('projects')(context, base)
  stateMachine.handle(fakeBridgeAndPortsEvent())
  return stateMachine
}
const delaysMs = measurePropagation({
  nodes,
  stateMachines: [createPolicyWithFakeLinks],
  samples: 100,
  knowsContainer({ policy }, { address }) {
    const peer = policy?.containers[0]?.ingress.rules?.[0]?.peers[0]
    return peer?.kind === 'group' && peer.group.has(address.text)
  },
})
console.log(
  `${nodes} hosts: the last admits a new container after ${median(delaysMs)} ms, at most ${Math.max(...delaysMs)} ms`,
)
