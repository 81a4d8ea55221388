/**
 * Implements `openForward`: maintains accept rules in other programs' chains, through nft and every iptables variant in
 * use.
 */

import type { Opening } from '../../core/kernel/resources.ts'
import type { Table } from '../../core/kernel/tables/table.ts'
import type { NftChange } from '../../ports/nftables.ts'
import {
  closingLines,
  isOpened,
  isRestrictive,
  type OwnRules,
  openingLines,
  ownRulesOf,
} from './filter.ts'
import { type Flavour, flavoursOf, savedTable, tablesSeenBy } from './flavours.ts'
import { NftOpening } from './nft-opening.ts'
import { ProgramError, run, unlessMissing, type Write } from './program.ts'
import type { TableOutcome } from './table.ts'

export class OpeningRule {
  readonly #ours: OwnRules
  readonly #write: Write
  readonly #inNftables: NftOpening
  /** The iptables variants in which our rule is known to be installed. */
  readonly #stands = new Set<string>()

  constructor(name: string, ownTables: readonly Table[], write: Write = run) {
    this.#ours = ownRulesOf(name)
    this.#write = write
    this.#inNftables = new NftOpening(name, ownTables, write)
  }

  /** Installs the accept rules wherever forwarding is restricted. Rejects with a ProgramError. */
  async keep(opening: Opening): Promise<TableOutcome> {
    const { families } = opening
    const flavours = (await Promise.all(families.map(filtersOf))).flat()
    let kept: TableOutcome = 'as it was'
    for (const { family, program, saved } of flavours) {
      const pools = opening.pools?.filter((pool) => pool.family === family)
      const filter = savedTable(saved, 'filter')
      const isNeeded = isRestrictive(filter, this.#ours)
      const input = isNeeded
        ? openingLines(filter, this.#ours, { ...opening, ...(pools && { pools }) })
        : closingLines(filter, this.#ours)
      if (input !== '') await this.#restore(program, input)
      const wasTaken = isNeeded && this.#stands.has(program) && !isOpened(filter, this.#ours)
      if (wasTaken) kept = 'restored'
      else if (input !== '' && kept === 'as it was') kept = 'written'
      if (isNeeded) this.#stands.add(program)
      else this.#stands.delete(program)
    }
    const seen = tablesSeenBy(flavours)
    const inNftables = await this.#inNftables.keep(opening, seen).catch(unlessMissing)
    if (flavours.length === 0 && inNftables === undefined)
      throw new ProgramError('the program iptables is not there', true)
    return kept === 'restored' ? kept : (inNftables ?? kept)
  }

  /** Removes the accept rules. Does nothing if neither iptables nor nft is installed. Rejects with a ProgramError. */
  async remove(): Promise<void> {
    this.#stands.clear()
    const flavours = (await Promise.all(([4, 6] as const).map(filtersOf))).flat()
    for (const { program, saved } of flavours) {
      const input = closingLines(savedTable(saved, 'filter'), this.#ours)
      if (input !== '') await this.#restore(program, input)
    }
    await this.#inNftables.remove(tablesSeenBy(flavours)).catch(unlessMissing)
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  concerns(change: NftChange): boolean {
    return /^ip6? filter$/.test(change.table) || this.#inNftables.concerns(change)
  }

  #restore(program: string, input: string): Promise<unknown> {
    return this.#write([`${program}-restore`, '--noflush', '-w', '5'], input)
  }
}

/** Returns the `filter` table of each variant in use. */
const filtersOf = async (family: 4 | 6): Promise<readonly Flavour[]> =>
  (await flavoursOf(family, { table: 'filter' })).found
