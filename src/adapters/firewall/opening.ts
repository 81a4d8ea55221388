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
  mayOtherRulesDropForwardedPackets,
  scriptToAddAcceptRules,
  scriptToRemoveAcceptRules,
} from './filter.ts'
import {
  type IptablesVariant,
  parseIptablesTable,
  readIptablesVariants,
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
  readonly #ours: AgentIptablesChain
  readonly #write: FirewallCommandRunner
  readonly #inNftables: NftAcceptRuleInstaller
  /**
   * The iptables variants (legacy or nft) that are known to contain starling's rule for accepting forwarded traffic.
   */
  readonly #installedIn = new Set<string>()

  constructor(
    name: string,
    ownTables: readonly NftTableDefinition[],
    write: FirewallCommandRunner = runProgram,
  ) {
    this.#ours = iptablesChainOfAgent(name)
    this.#write = write
    this.#inNftables = new NftAcceptRuleInstaller(name, ownTables, write)
  }

  /**
   * Installs rules that accept starling's forwarded traffic, wherever the host's firewall might otherwise drop it.
   * Rejects with a ProgramError on failure.
   */
  async keep(opening: RulesToAcceptForwardedTraffic): Promise<TableWriteOutcome> {
    const { families } = opening
    const flavours = (await Promise.all(families.map(filtersOf))).flat()
    let kept: TableWriteOutcome = 'as it was'
    for (const { family, program, saved } of flavours) {
      const pools = opening.pools?.filter((pool) => pool.family === family)
      const filter = parseIptablesTable(saved, 'filter')
      const isNeeded = mayOtherRulesDropForwardedPackets(filter, this.#ours)
      const input = isNeeded
        ? scriptToAddAcceptRules(filter, this.#ours, { ...opening, ...(pools && { pools }) })
        : scriptToRemoveAcceptRules(filter, this.#ours)
      if (input !== '') await this.#restore(program, input)
      const wasTaken =
        isNeeded && this.#installedIn.has(program) && !hasJumpToAgentChain(filter, this.#ours)
      if (wasTaken) kept = 'restored'
      else if (input !== '' && kept === 'as it was') kept = 'written'
      if (isNeeded) this.#installedIn.add(program)
      else this.#installedIn.delete(program)
    }
    const seen = tablesManagedByIptables(flavours)
    const inNftables = await this.#inNftables.keep(opening, seen).catch(ignoreMissingProgram)
    if (flavours.length === 0 && inNftables === undefined)
      throw new ProgramError('the program iptables is not there', true)
    return kept === 'restored' ? kept : (inNftables ?? kept)
  }

  /**
   * Removes the accept rules. Does nothing if neither iptables nor nft is installed. On any other error, rejects with
   * a ProgramError.
   */
  async remove(): Promise<void> {
    this.#installedIn.clear()
    const flavours = (await Promise.all(([4, 6] as const).map(filtersOf))).flat()
    for (const { program, saved } of flavours) {
      const input = scriptToRemoveAcceptRules(parseIptablesTable(saved, 'filter'), this.#ours)
      if (input !== '') await this.#restore(program, input)
    }
    await this.#inNftables.remove(tablesManagedByIptables(flavours)).catch(ignoreMissingProgram)
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  concerns(change: NftChange): boolean {
    return /^ip6? filter$/.test(change.table) || this.#inNftables.concerns(change)
  }

  #restore(program: string, input: string): Promise<unknown> {
    return this.#write([`${program}-restore`, '--noflush', '-w', '5'], input)
  }
}

/** Returns the `filter` table of each iptables variant (legacy or nft) in use. */
const filtersOf = async (family: 4 | 6): Promise<readonly IptablesVariant[]> =>
  (await readIptablesVariants(family, { table: 'filter' })).found
