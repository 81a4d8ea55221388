/** Finds and removes the firewall rules that an earlier run of the agent left behind. */

import type { Family } from '../../core/ip/address.ts'
import { forwardTable } from '../../core/kernel/tables/forward.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import {
  readSavedForwardingChange,
  recordForwardingChange,
} from './forward-policy/forwarding-change.ts'
import { passChainName } from './forward-policy/plan-policy.ts'
import { ForwardRuleInstaller } from './forward-rules/forward-rule-installer.ts'
import { iptablesChainNames, nftChainNames } from './forward-rules/own-chains.ts'
import { listLegacyIptablesTables } from './iptables-variants.ts'
import { kernelTableNames, removeTable } from './managed-nft-table.ts'
import { listNftChainsAsText } from './nft-listing.ts'
import { ignoreMissingProgram } from './program.ts'

export interface LeftoverFirewallRules {
  /** True if the rules of `openForward` or `allowFrom` may still be installed. */
  readonly mayHaveForwardRules: boolean
  readonly hasAny: boolean
  /** True if any table left over from an earlier run filters traffic between the ports of the container bridge. */
  readonly filtersBridge: boolean
  hasTable(table: NftTableDefinition): boolean
}

/** Asks the kernel, because removed rules reappear when another program restores a saved ruleset. */
export async function findFirewallLeftovers(
  name: string,
  ownTables: readonly NftTableDefinition[],
): Promise<LeftoverFirewallRules> {
  const listed = await listNftChainsAsText().catch(ignoreMissingProgram)
  const lines = listed === undefined ? undefined : new Set(listed.split(/\s*\n\s*/))
  const chains = [iptablesChainNames(name), nftChainNames(name)].flatMap(Object.values)
  // Without nft (`lines` is undefined), we cannot check whether the agent's chain of accept rules exists. Assume that
  // it does, because an earlier run may have added it through iptables.
  const isInNftables = !lines || chains.some((chain) => lines.has(`chain ${chain} {`))
  const hasTable = (table: NftTableDefinition): boolean =>
    kernelTableNames(name, table).some((each) => lines?.has(`table ${each} {`))
  const mayHaveForwardRules =
    isInNftables ||
    hasTable(forwardTable) ||
    // Reading the rules of legacy iptables would be expensive, and few hosts have any.
    (await listLegacyIptablesTables()).includes('filter')
  const tables = ownTables.filter(hasTable)
  const filtersBridge = tables.some((table) => table.filtersBridge)
  const hasForwardPolicy =
    lines?.has(`chain ${passChainName(name)} {`) || readSavedForwardingChange(6) === 'limited'
  const hasAny = mayHaveForwardRules || hasForwardPolicy || tables.length > 0
  return { mayHaveForwardRules, hasTable, filtersBridge, hasAny }
}

/** The families whose policy has been set back to ACCEPT, and those in which no change of ours is left. */
export type ForwardPolicyRemoval = Readonly<Record<'reopened' | 'undone', readonly Family[]>>

/**
 * Removes all of the agent's tables and rules. `keepsPolicy` is for a host on which an agent of another name goes on
 * forwarding. Rejects with a ProgramError on failure.
 */
export async function removeOwnFirewallRules(
  name: string,
  ownTables: readonly NftTableDefinition[],
  { keepsPolicy = false } = {},
): Promise<ForwardPolicyRemoval> {
  // The accept rules go first, because one of the tables limits them.
  const installer = new ForwardRuleInstaller({ name, ownTables, writeTable: async () => undefined })
  await installer.remove()
  for (const table of ownTables) await removeTable(name, table)
  // Removing our other chains can make a table readable for iptables again.
  const plans = await installer.remove({ policy: keepsPolicy ? 'keep' : 'undo' })
  return {
    reopened: plans.flatMap(({ family, policy }) => (policy ? family : [])),
    undone: plans.flatMap(({ family, marker }) => (marker ? family : [])),
  }
}

/** For a host that leaves the cluster: nothing sets the policy again afterwards. */
export function clearForwardingMarker({ undone }: ForwardPolicyRemoval): void {
  for (const family of undone) recordForwardingChange(family, 'none')
}
