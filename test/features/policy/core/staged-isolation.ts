/** Lets the simulator's hosts isolate projects. */

import type { StageableSetting } from '../../../../simulations/sim/stageable-setting.ts'
import type { FeatureStateMachineFactory } from '../../../../src/core/agent/feature-state-machine.ts'
import { createStateMachine } from '../../../../src/features/policy/core/identities/projects/project-policy-source.ts'
import { fakeBridgeAndPortsEvent } from '../links.ts'

/** The simulator has no adapter that reads the bridge's ports. */
const withLinks: FeatureStateMachineFactory = (context, base) => {
  const part = createStateMachine(context, base)
  context.createTimer('links', () => part.handle(fakeBridgeAndPortsEvent())).dueIn(1)
  return part
}

export const stagedIsolation = {
  name: 'isolate',
  isSet: ({ configOverrides }) => configOverrides.parts !== undefined,
  set(host) {
    const parts = [...(host.config.parts ?? []), withLinks]
    host.configOverrides = { ...host.configOverrides, parts }
  },
  isInKernel: ({ kernel }) => new Map(Object.entries(kernel.firewall)).get('policy') !== undefined,
} satisfies StageableSetting
