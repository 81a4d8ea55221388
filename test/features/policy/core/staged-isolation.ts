/** Lets the simulator's hosts isolate projects. */

import type { StageableSetting } from '../../../../simulations/sim/stageable-setting.ts'
import type { FeatureStateMachineFactory } from '../../../../src/core/agent/feature-state-machine.ts'
import { stateMachineFor } from '../../../../src/features/policy/core/identities/projects/project-policy-source.ts'
import { fakeBridgeAndPortsEvent } from '../fake-bridge.ts'

/** The simulator has no adapter that reads the bridge's ports. */
const withLinks: FeatureStateMachineFactory = (context, base) => {
  const stateMachine = stateMachineFor('projects')(context, base)
  context.createTimer('links', () => stateMachine.handle(fakeBridgeAndPortsEvent())).dueIn(1)
  return stateMachine
}

export const stagedIsolation = {
  name: 'isolate',
  isSet: ({ configOverrides }) => configOverrides.stateMachines !== undefined,
  set(host) {
    const stateMachines = [...(host.config.stateMachines ?? []), withLinks]
    host.configOverrides = { ...host.configOverrides, stateMachines }
  },
  isInKernel: ({ kernel }) => new Map(Object.entries(kernel.firewall)).get('policy') !== undefined,
} satisfies StageableSetting
