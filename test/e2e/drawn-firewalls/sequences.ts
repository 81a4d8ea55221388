/** Draws what happens to a host after `starling up`. */

import { fc } from '../../seed.ts'
import { drawRulesets, type Ruleset } from './rulesets.ts'

const steps = [
  'reload',
  'flush iptables',
  'flush ruleset',
  'restart dockerd',
  'restart dockerd',
  'stop the agent',
  'stop the agent',
  'start the agent',
  'rewrite bans',
  'raise a kill switch',
  'start a mesh VPN',
  'reboot',
] as const

export type Step = (typeof steps)[number]

export interface Sequence {
  readonly ruleset: Ruleset
  readonly steps: readonly Step[]
}

const future = fc.record({
  // A new cluster has `allowFrom: none`.
  isNewCluster: fc.boolean(),
  steps: fc.array(fc.constantFrom(...steps), { minLength: 5, maxLength: 5 }),
})

export function drawSequences(count: number): Sequence[] {
  const futures = fc.sample(future, { numRuns: count, unbiased: true })
  return drawRulesets(count).map((ruleset, at) => {
    const { isNewCluster = false, steps = [] } = futures[at] ?? {}
    return { ruleset: isNewCluster ? { ...ruleset, allowFrom: [] } : ruleset, steps }
  })
}
