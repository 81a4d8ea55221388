/** Manages starling's table and rule in the host's firewall. */

import type { FirewallRequest, ResourceOutcome } from '../core/kernel/resources.ts'
import type { OwnTables } from '../core/kernel/tables/tables.ts'
import type { Answer } from './answer.ts'

export interface Firewall {
  /**
   * Writes only differences, all at once. Changes nothing of other programs, except for the rules that lead to our
   * chains, and the policy that Docker would have set. Never rejects.
   */
  reconcile(request: FirewallRequest): Answer<ResourceOutcome>
  /**
   * Calls back when another program changed what `reconcile` maintains, as far as that can be noticed. A burst of
   * changes leads to one call.
   */
  watch(changed: () => void): void
  tables(): OwnTables
  stop(): Promise<void>
}
