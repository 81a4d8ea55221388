/** Describes a setting that `starling set` stages, as far as a scenario needs to set it and see it take effect. */

import type { SimulatedHost } from './host.ts'
import { enableEncryption } from './make-host.ts'
import type { Random } from './random.ts'

export interface StageableSetting {
  readonly name: string
  isSet(host: SimulatedHost): boolean
  /** Changes the host's settings, from its next start. */
  set(host: SimulatedHost, random: Random): void
  /** True if the host's kernel enforces the setting. */
  isInKernel(host: SimulatedHost): boolean
}

export const stagedEncryption: StageableSetting = {
  name: 'encrypt',
  isSet: ({ encryption }) => encryption !== undefined,
  set: (host, random) =>
    enableEncryption(host, { isRequired: true, isRelay: true }, random.bytes(32)),
  isInKernel: ({ kernel }) => (kernel.firewall.killSwitch?.pools.length ?? 0) > 0,
}
