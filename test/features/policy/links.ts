/** Builds a fake `links-read` event, which tells the agent's core about the host's bridge and its ports. */

import type { FeatureEvent } from '../../../src/core/event.ts'
import type { BridgeLinkSnapshot } from '../../../src/features/policy/core/ports.ts'

export const fakeBridgeLinks = (changed: Partial<BridgeLinkSnapshot> = {}): BridgeLinkSnapshot => ({
  bridge: 'filtered',
  hasNetfilter: true,
  hasIpvs: false,
  ports: [],
  answers: [],
  ...changed,
})

export const makeLinksReadEvent = (changed: Partial<BridgeLinkSnapshot> = {}): FeatureEvent => ({
  type: 'links-read',
  links: fakeBridgeLinks(changed),
})
