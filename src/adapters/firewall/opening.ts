/**
 * Implements the `openForward` setting, which lets forwarded container traffic through other programs' firewall
 * chains. Accept rules are added through nft, and through every iptables variant in use.
 */

import type { RulesToAcceptForwardedTraffic } from '../../core/kernel/resources.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { NftChange } from '../../ports/nftables.ts'
import {
  type AgentIptablesChain,
  hasJumpToAgentChain,
  iptablesChainOfAgent,
  mayDropForwardedPackets,
  scriptToAddAcceptRules,
  scriptToRemoveAcceptRules,
} from './filter.ts'
import {
  dumpIptablesVariants,
  type IptablesVariantDump,
  parseIptablesTable,
  tablesManagedByIptables,
} from './iptables-variants.ts'
import { NftAcceptRuleInstaller } from './nft-opening.ts'
import {
  type FirewallCommandRunner,
  ignoreMissingProgram,
  ProgramError,
  runProgram,
} from './program.ts'
import type { TableWriteOutcome } from './table.ts'

export class AcceptRuleInstaller {
  readonly #agentChain: AgentIptablesChain
  readonly #write: FirewallCommandRunner
  readonly #nftInstaller: NftAcceptRuleInstaller
  /**
   * The iptables variants (legacy or nft) that are known to contain starling's rule for accepting forwarded traffic.
   */
  readonly #variantsWithRule = new Set<string>()

  constructor(
    name: string,
    ownTables: readonly NftTableDefinition[],
    write: FirewallCommandRunner = runProgram,
  ) {
    this.#agentChain = iptablesChainOfAgent(name)
    this.#write = write
    this.#nftInstaller = new NftAcceptRuleInstaller(name, ownTables, write)
  }

  /**
   * Installs rules that accept starling's forwarded traffic, wherever the host's firewall might otherwise drop it.
   * Rejects with a ProgramError on failure.
   */
  async reconcile(desired: RulesToAcceptForwardedTraffic): Promise<TableWriteOutcome> {
    const { families } = desired
    const variants = (await Promise.all(families.map(readFilterVariants))).flat()
    let outcome: TableWriteOutcome = 'as it was'
    for (const { family, program, saveOutput } of variants) {
      const pools = desired.pools?.filter((pool) => pool.family === family)
      const filter = parseIptablesTable(saveOutput, 'filter')
      const isNeeded = mayDropForwardedPackets(filter, this.#agentChain)
      const input = isNeeded
        ? scriptToAddAcceptRules(filter, this.#agentChain, { ...desired, ...(pools && { pools }) })
        : scriptToRemoveAcceptRules(filter, this.#agentChain)
      if (input !== '') await this.#runIptablesRestore(program, input)
      const wasJumpRemoved =
        isNeeded &&
        this.#variantsWithRule.has(program) &&
        !hasJumpToAgentChain(filter, this.#agentChain)
      if (wasJumpRemoved) outcome = 'restored'
      else if (input !== '' && outcome === 'as it was') outcome = 'written'
      if (isNeeded) this.#variantsWithRule.add(program)
      else this.#variantsWithRule.delete(program)
    }
    const seen = tablesManagedByIptables(variants)
    const inNftables = await this.#nftInstaller.reconcile(desired, seen).catch(ignoreMissingProgram)
    if (variants.length === 0 && inNftables === undefined)
      throw new ProgramError('the program iptables is not there', true)
    return outcome === 'restored' ? outcome : (inNftables ?? outcome)
  }

  /**
   * Removes the accept rules. Does nothing if neither iptables nor nft is installed. On any other error, rejects with
   * a ProgramError.
   */
  async remove(): Promise<void> {
    this.#variantsWithRule.clear()
    const variants = (await Promise.all(([4, 6] as const).map(readFilterVariants))).flat()
    for (const { program, saveOutput } of variants) {
      const input = scriptToRemoveAcceptRules(
        parseIptablesTable(saveOutput, 'filter'),
        this.#agentChain,
      )
      if (input !== '') await this.#runIptablesRestore(program, input)
    }
    await this.#nftInstaller.remove(tablesManagedByIptables(variants)).catch(ignoreMissingProgram)
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  isAffectedBy(change: NftChange): boolean {
    return /^ip6? filter$/.test(change.table) || this.#nftInstaller.isAffectedBy(change)
  }

  #runIptablesRestore(program: string, input: string): Promise<unknown> {
    return this.#write([`${program}-restore`, '--noflush', '-w', '5'], input)
  }
}

/** Returns the `filter` table of each iptables variant (legacy or nft) in use. */
const readFilterVariants = async (family: 4 | 6): Promise<readonly IptablesVariantDump[]> =>
  (await dumpIptablesVariants(family, { table: 'filter' })).found
