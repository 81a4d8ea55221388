/** The interface for managing starling's own tables and rules in the host's firewall. */

import type { FirewallReconcileRequest, ResourceReconcileResult } from '../core/kernel/resources.ts'
import type { LastWrittenNftTables } from '../core/kernel/tables/tables.ts'
import type { AsyncResult } from './async-result.ts'

export interface Firewall {
  /**
   * Brings the firewall to the requested state, writing only the differences. Never rejects. Other programs' rules are
   * not changed, although jumps to our chains may be added and the FORWARD policy may be set.
   */
  reconcile(request: FirewallReconcileRequest): AsyncResult<ResourceReconcileResult>
  /**
   * Calls `onChange` when another program is seen to modify the rules that `reconcile` maintains. A burst of changes
   * causes a single call.
   */
  watch(onChange: () => void): void
  lastWrittenTables(): LastWrittenNftTables
  stop(): Promise<void>
}
