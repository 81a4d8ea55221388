/** What the rest of the feature may read of the enforcer's state. */

import type { EnforcementObstacle } from './obstacles.ts'
import type { PolicySource } from './policy-source.ts'
import type { GatewayAndNodeAddress } from './rules/gateways.ts'
import type { LocalContainer } from './rules/rule-inputs.ts'

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly policy?: PolicyView
  }
}

export interface PolicyView {
  /** This host's containers, each with the network policy that should apply to it. */
  readonly containers: readonly LocalContainer[]
  /**
   * The containers whose rules were last written to the kernel. Undefined before this process's first write, and after
   * a failed write.
   */
  readonly containersInKernel: readonly LocalContainer[] | undefined
  /** True while this host has nothing to isolate. It then has no rules. */
  readonly isIdle: boolean
  /** True if the bridge's ports must be read. Otherwise `containers` is empty. */
  readonly needsPorts: boolean
  readonly source: Pick<
    PolicySource,
    'setting' | 'isolatesProjects' | 'isKnown' | 'find' | 'admittedAt'
  >
  /** Why this host cannot enforce network policy, or undefined if it can. */
  readonly obstacle: { readonly why: EnforcementObstacle; readonly error: string } | undefined
  readonly gateways: readonly GatewayAndNodeAddress[]
  containerAt(address: string): LocalContainer | undefined
}
