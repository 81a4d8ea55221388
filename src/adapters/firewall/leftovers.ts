/** Finds and removes the firewall rules that an earlier run of the agent left behind. */

import type { Family } from '../../core/ip/address.ts'
import { formerDockerTable, forwardTable } from '../../core/kernel/tables/forward.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import {
  readSavedForwardingChange,
  recordForwardingChange,
} from './forward-policy/forwarding-change.ts'
import { passChainName } from './forward-policy/plan-policy.ts'
import { ForwardRuleInstaller } from './forward-rules/forward-rule-installer.ts'
import { iptablesChainNames, nftChainNames } from './forward-rules/own-chains.ts'
import { readLegacyIptablesTableNames } from './iptables-variants.ts'
import { kernelTableNames, removeTable } from './managed-nft-table.ts'
import { ignoreMissingProgram, runProgramAllowingNonzeroExit } from './program.ts'

export interface LeftoverFirewallRules {
  /** True if the rules of `openForward` or `allowFrom` may still be installed. */
  readonly mayHaveForwardRules: boolean
  readonly hasAny: boolean
  /** True if any table left over from an earlier run filters traffic between the ports of the container bridge. */
  readonly filtersBridge: boolean
  hasTable(table: NftTableDefinition): boolean
}

/**
 * Finds firewall rules left by an earlier run of the agent. Queries the kernel, because even removed rules can
 * reappear when another program restores a saved rule set.
 */
export async function findFirewallLeftovers(
  name: string,
  ownTables: readonly NftTableDefinition[],
): Promise<LeftoverFirewallRules> {
  const lines = await listChains()
  const chains = [iptablesChainNames(name), nftChainNames(name)].flatMap(Object.values)
  // Without nft (`lines` is undefined), we cannot check whether the agent's chain of accept rules exists. Assume that
  // it does, because an earlier run may have added it through iptables.
  const isInNftables = !lines || chains.some((chain) => lines.has(`chain ${chain} {`))
  const hasTable = (table: NftTableDefinition): boolean =>
    kernelTableNames(name, table).some((each) => lines?.has(`table ${each} {`))
  const mayHaveForwardRules =
    isInNftables ||
    [forwardTable, formerDockerTable].some(hasTable) ||
    (await isLegacyFilterLoaded())
  const tables = ownTables.filter(hasTable)
  const filtersBridge = tables.some((table) => table.filtersBridge)
  const hasForwardPolicy =
    lines?.has(`chain ${passChainName(name)} {`) || readSavedForwardingChange(6) === 'limited'
  const hasAny = mayHaveForwardRules || hasForwardPolicy || tables.length > 0
  return { mayHaveForwardRules, hasTable, filtersBridge, hasAny }
}

export interface ForwardPolicyRemoval {
  /** The families in which the policy has been set back to ACCEPT. */
  readonly reopened: readonly Family[]
  /** The families in which no change of ours is left, so that their marker can be cleared. */
  readonly undone: readonly Family[]
}

/** Removes all of the agent's tables and rules. Rejects with a ProgramError on failure. */
export async function removeOwnFirewallRules(
  name: string,
  ownTables: readonly NftTableDefinition[],
): Promise<ForwardPolicyRemoval> {
  // The accept rules go first, because one of the tables limits them.
  const installer = new ForwardRuleInstaller({ name, ownTables, writeTable: async () => undefined })
  await installer.remove()
  for (const table of ownTables) await removeTable(name, table)
  // Removing our other chains can make a table readable for iptables again.
  const plans = await installer.remove({ undoesPolicy: true })
  return {
    reopened: plans.flatMap(({ family, policy }) => (policy ? family : [])),
    undone: plans.flatMap(({ family, marker }) => (marker ? family : [])),
  }
}

/** For a host that leaves the cluster: nothing sets the policy again afterwards. */
export function clearForwardingMarker({ undone }: ForwardPolicyRemoval): void {
  for (const family of undone) recordForwardingChange(family, 'none')
}

/**
 * True if a legacy iptables `filter` table is loaded, and so might contain our rules. Does not read the rules, which
 * would be expensive. False positives are rare, because few hosts have legacy tables.
 */
async function isLegacyFilterLoaded(): Promise<boolean> {
  const tables = await Promise.all([
    readLegacyIptablesTableNames(4),
    readLegacyIptablesTableNames(6),
  ])
  return tables.flat().includes('filter')
}

/**
 * Returns the lines of `nft list chains`, or undefined if nft is not installed. That command omits the rules, so it is
 * fast even for a large firewall.
 */
async function listChains(): Promise<ReadonlySet<string> | undefined> {
  const listed = await runProgramAllowingNonzeroExit(['nft', 'list', 'chains']).catch(
    ignoreMissingProgram,
  )
  return listed && new Set(listed.stdout.split('\n').map((line) => line.trim()))
}
