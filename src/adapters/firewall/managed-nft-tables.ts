/**
 * Maintains the agent's nftables tables, and repairs them when another program changes them.
 *
 * Our own transactions are recognized by counting: each write is exactly one transaction, so any additional transaction
 * on the table is foreign. The sender's pid cannot be used, because it is ambiguous across pid namespaces.
 */

import type { NftTableContents } from '../../core/kernel/tables/table.ts'
import type { Clock } from '../../ports/clock.ts'
import type { NftChange, NftListener } from '../../ports/nftables.ts'
import { ManagedNftTable, type TableWriteOutcome } from './managed-nft-table.ts'
import { type FirewallCommandRunner, ProgramError } from './program.ts'

export interface ManagedNftTablesDeps extends Pick<NftListener, 'catchUp'> {
  readonly clock: Clock
  readonly write: FirewallCommandRunner
  /** Called when a table needs repair. */
  onRepairNeeded(): void
  /** Called when another program has committed a transaction whose contents are unknown. */
  onMissedTransaction(): void
}

interface Entry {
  readonly names: readonly string[]
  readonly table: ManagedNftTable
  /** True while we are writing this table and the kernel's notification of that write has not arrived yet. */
  isAwaitingOwnCommit: boolean
  /** The sets that the first commit after the start of our write has changed. We presume that it was ours. */
  presumedOwnSets: readonly string[]
  /** The latest repairs, each with a rule of another program that it has removed. */
  repairs: readonly { endedAt: number; tookMs: number; foreignRule: string | undefined }[]
}

/** After this many repairs in a row, we assume that another program, such as a second agent, keeps undoing them. */
const repairsInContest = 3
const contestPeriodMs = 300_000

/** A contest must not keep the host busy, so a further repair waits, unless there has been a quiet period. */
const repairRateLimit = { quietPeriodMs: 10_000, delayMsMin: 1_000, delayFactor: 4 } as const

export class ManagedNftTables {
  readonly #deps: ManagedNftTablesDeps
  /** The managed tables, by name. Tables that are written together share one entry, under the first table's name. */
  readonly #entries = new Map<string | undefined, Entry>()
  /**
   * The number of nftables commits whose notifications were lost, not counting our own commits. Each could be another
   * program's change to our tables.
   */
  #unexplainedCommits = 0
  readonly #delayCancellers = new Set<() => void>()
  #isStopped = false

  constructor(deps: ManagedNftTablesDeps) {
    this.#deps = deps
  }

  /** `isResync` forces a full rewrite. Rejects with a ProgramError or a TableMissingError. */
  async reconcile(
    names: readonly string[],
    contents: NftTableContents,
    { isResync = false } = {},
  ): Promise<TableWriteOutcome> {
    const { clock, catchUp } = this.#deps
    const isWatched = await catchUp()
    const entry = this.#ensureEntry(names)
    const { table } = entry
    const isRepair = isWatched && table.needsRepair
    const { quietPeriodMs, delayMsMin, delayFactor } = repairRateLimit
    const last = this.#repairsWithin(entry, repairsInContest * quietPeriodMs)[repairsInContest - 1]
    if (isRepair && last && clock.now() < last.endedAt + quietPeriodMs)
      await this.#sleepUntil(last.endedAt + Math.max(delayMsMin, delayFactor * last.tookMs))
    if (isResync || !isWatched) table.markInDoubt()
    const startedAt = clock.now()
    // nft does not list rules as they were written, so a foreign rule shows only by its absence after the repair.
    const isRepeated = isRepair && this.#repairsWithin(entry, contestPeriodMs).length > 0
    const before = isRepeated ? await table.listRules() : []
    const outcome = await table.reconcile(contents)
    const endedAt = clock.now()
    const after = new Set(isRepeated ? await table.listRules() : [])
    const foreignRule = before.find((rule) => !after.has(rule))
    const repair = { endedAt, tookMs: endedAt - startedAt, foreignRule }
    if (isRepair) entry.repairs = [...entry.repairs, repair].slice(-repairsInContest)
    return outcome
  }

  needsRepair(names: readonly string[]): boolean {
    return this.#entries.get(names[0])?.table.needsRepair === true
  }

  /** Returns the rule that another program keeps putting into the table, if any. */
  foreignRuleIn(names: readonly string[]): string | undefined {
    const recent = this.#repairsWithin(this.#entries.get(names[0]), contestPeriodMs)
    if (recent.length < repairsInContest) return undefined
    return recent.findLast(({ foreignRule }) => foreignRule)?.foreignRule
  }

  #repairsWithin(entry: Entry | undefined, periodMs: number): Entry['repairs'] {
    return entry?.repairs.filter(({ endedAt }) => this.#deps.clock.now() < endedAt + periodMs) ?? []
  }

  forget(names: readonly string[]): void {
    this.#entries.delete(names[0])
  }

  /** Returns the transaction's changes to tables that this class does not manage. */
  handleCommit(changes: readonly NftChange[]): readonly NftChange[] {
    let rest = changes
    for (const entry of this.#entries.values()) {
      const { own, others = [] } = Object.groupBy(rest, ({ table }) =>
        entry.names.includes(table) ? 'own' : 'others',
      )
      if (!own) continue
      rest = others
      const sets = own.map(({ set }) => set)
      if (entry.isAwaitingOwnCommit) {
        entry.isAwaitingOwnCommit = false
        entry.presumedOwnSets = sets
        continue
      }
      // Another program has changed the table, so mark the changed sets as altered. Mark `presumedOwnSets` too,
      // because the commit that we took for ours may really have been the other program's.
      entry.table.markAltered([...sets, ...entry.presumedOwnSets])
      this.#deps.onRepairNeeded()
    }
    this.#checkMissed()
    return rest
  }

  handleMissedCommits(transactions: number): void {
    this.#unexplainedCommits += transactions
    this.#checkMissed()
  }

  /** Cancels the table repairs that the rate limit has delayed. */
  stop(): void {
    this.#isStopped = true
    for (const end of this.#delayCancellers) end()
  }

  #ensureEntry(names: readonly string[]): Entry {
    const entry: Entry = this.#entries.get(names[0]) ?? {
      names,
      table: new ManagedNftTable(names, (...words) => this.#write(entry, words)),
      isAwaitingOwnCommit: false,
      presumedOwnSets: [],
      repairs: [],
    }
    this.#entries.set(names[0], entry)
    return entry
  }

  async #write(entry: Entry, words: Parameters<FirewallCommandRunner>): Promise<void> {
    const { write, catchUp } = this.#deps
    entry.isAwaitingOwnCommit = true
    const [outcome] = await Promise.allSettled([write(...words)])
    await catchUp()
    // Our write succeeded, but no notification of its commit arrived. So one of the lost notifications that
    // `#unexplainedCommits` counts must have been for our own commit.
    if (outcome.status === 'fulfilled' && entry.isAwaitingOwnCommit && this.#unexplainedCommits > 0)
      this.#unexplainedCommits -= 1
    // Our write failed, so the commit notification that cleared `isAwaitingOwnCommit` may have been for another
    // program's change to the table.
    if (outcome.status === 'rejected' && !entry.isAwaitingOwnCommit) entry.table.markInDoubt()
    entry.isAwaitingOwnCommit = false
    entry.presumedOwnSets = []
    this.#checkMissed()
    if (outcome.status === 'rejected') throw outcome.reason
  }

  #checkMissed(): void {
    const entries = [...this.#entries.values()]
    if (
      this.#unexplainedCommits <=
      entries.filter(({ isAwaitingOwnCommit }) => isAwaitingOwnCommit).length
    )
      return
    this.#unexplainedCommits = 0
    for (const { table } of entries) table.markInDoubt()
    this.#deps.onMissedTransaction()
  }

  #sleepUntil(at: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const cancel = this.#deps.clock.schedule(at, resolve)
    const end = (): void => reject(new ProgramError('the agent is stopping'))
    this.#delayCancellers.add(end)
    if (this.#isStopped) end()
    return promise.finally(cancel).finally(() => this.#delayCancellers.delete(end))
  }
}
