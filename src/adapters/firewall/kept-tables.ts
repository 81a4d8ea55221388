/**
 * Keeps the agent's tables, and tells its own transactions from those of other programs by counting: each write is one
 * transaction, so any further one is foreign. A sender's id would be ambiguous between pid namespaces.
 */

import type { TableContents } from '../../core/kernel/tables/table.ts'
import type { Clock } from '../../ports/clock.ts'
import type { NftChange } from '../../ports/nftables.ts'
import { ProgramError, type Write } from './program.ts'
import { KeptTable, type TableOutcome } from './table.ts'

export interface KeptTablesWorld {
  readonly clock: Clock
  readonly write: Write
  /** See NftListener. */
  catchUp(): Promise<boolean>
  /** A table needs a repair. */
  changed(): void
  /** Another program has committed a transaction whose contents are unknown. */
  missed(): void
}

interface Entry {
  readonly names: readonly string[]
  readonly table: KeptTable
  /** True while a write is in progress whose transaction has not been reported. */
  isExpecting: boolean
  /** The sets that the first transaction during the write in progress has touched. */
  presumedOwn: readonly string[]
  /** Repairs without a calm period between them. */
  repairs: { readonly count: number; readonly endedAt: number; readonly tookMs: number }
}

/** A program that undoes each repair, such as a second agent with the same tables, must not keep this host busy. */
const pacing = { repairsFree: 3, calmMs: 10_000, restMsMin: 1_000, restPerWork: 4 } as const

export class KeptTables {
  readonly #world: KeptTablesWorld
  /** By the first of their names. */
  readonly #entries = new Map<string | undefined, Entry>()
  /** Missed transactions that may be those of the writes in progress. */
  #unexplained = 0
  readonly #rests = new Set<() => void>()

  constructor(world: KeptTablesWorld) {
    this.#world = world
  }

  /** `isResync` writes the whole table although no change is known. Rejects like KeptTable. */
  async keep(
    names: readonly string[],
    contents: TableContents,
    { isResync = false } = {},
  ): Promise<TableOutcome> {
    const { clock, catchUp } = this.#world
    const isWatched = await catchUp()
    const entry = this.#entryOf(names)
    const { table, repairs } = entry
    const isRepair = isWatched && table.needsRepair
    const count = clock.now() < repairs.endedAt + pacing.calmMs ? repairs.count : 0
    if (isRepair && count >= pacing.repairsFree) {
      const restMs = Math.max(pacing.restMsMin, pacing.restPerWork * repairs.tookMs)
      await this.#restUntil(repairs.endedAt + restMs)
    }
    if (isResync || !isWatched) table.markInDoubt()
    const startedAt = clock.now()
    const outcome = await table.keep(contents)
    const endedAt = clock.now()
    if (isRepair) entry.repairs = { count: count + 1, endedAt, tookMs: endedAt - startedAt }
    return outcome
  }

  forget(names: readonly string[]): void {
    this.#entries.delete(names[0])
  }

  /** Returns the changes that concern no kept table. */
  committed(changes: readonly NftChange[]): readonly NftChange[] {
    let rest = changes
    for (const entry of this.#entries.values()) {
      const { own, others = [] } = Object.groupBy(rest, ({ table }) =>
        entry.names.includes(table) ? 'own' : 'others',
      )
      if (!own) continue
      rest = others
      const sets = own.map(({ set }) => set)
      if (entry.isExpecting) {
        entry.isExpecting = false
        entry.presumedOwn = sets
        continue
      }
      // Two transactions came during one write, and either may be the foreign one.
      entry.table.markAltered([...sets, ...entry.presumedOwn])
      this.#world.changed()
    }
    this.#checkMissed()
    return rest
  }

  missed(transactions: number): void {
    this.#unexplained += transactions
    this.#checkMissed()
  }

  /** Ends the repairs that wait for their turn. */
  stop(): void {
    for (const end of this.#rests) end()
  }

  #entryOf(names: readonly string[]): Entry {
    const entry: Entry = this.#entries.get(names[0]) ?? {
      names,
      table: new KeptTable(names, (...words) => this.#write(entry, words)),
      isExpecting: false,
      presumedOwn: [],
      repairs: { count: 0, endedAt: 0, tookMs: 0 },
    }
    this.#entries.set(names[0], entry)
    return entry
  }

  async #write(entry: Entry, words: Parameters<Write>): Promise<void> {
    const { write, catchUp } = this.#world
    entry.isExpecting = true
    const [outcome] = await Promise.allSettled([write(...words)])
    await catchUp()
    // The notifications of a large write can overflow the socket.
    if (outcome.status === 'fulfilled' && entry.isExpecting && this.#unexplained > 0)
      this.#unexplained -= 1
    // The transaction was foreign, or nft was killed after it.
    if (outcome.status === 'rejected' && !entry.isExpecting) entry.table.markInDoubt()
    entry.isExpecting = false
    entry.presumedOwn = []
    this.#checkMissed()
    if (outcome.status === 'rejected') throw outcome.reason
  }

  #checkMissed(): void {
    const entries = [...this.#entries.values()]
    if (this.#unexplained <= entries.filter(({ isExpecting }) => isExpecting).length) return
    this.#unexplained = 0
    for (const { table } of entries) table.markInDoubt()
    this.#world.missed()
  }

  #restUntil(at: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const cancel = this.#world.clock.schedule(at, resolve)
    const end = (): void => {
      cancel()
      reject(new ProgramError('the agent is stopping'))
    }
    this.#rests.add(end)
    return promise.finally(() => this.#rests.delete(end))
  }
}
