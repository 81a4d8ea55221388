/** Builds a fake `links-read` event, which tells the agent's core about the host's bridge and its ports. */

import type { FeatureEvent } from '../../../src/core/vocabulary/event.ts'
import type { ObservedBridgeAndPorts } from '../../../src/features/policy/core/placement/bridge-ports.ts'

export const fakeBridgeAndPorts = (
  overrides: Partial<ObservedBridgeAndPorts> = {},
): ObservedBridgeAndPorts => ({
  bridge: 'filtered',
  hasNetfilter: true,
  hasIpvs: false,
  ports: [],
  answers: [],
  ...overrides,
})

export const fakeBridgeAndPortsEvent = (
  overrides: Partial<ObservedBridgeAndPorts> = {},
): FeatureEvent => ({
  type: 'links-read',
  links: fakeBridgeAndPorts(overrides),
})
