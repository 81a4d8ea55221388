/**
 * Lets a table that judges connections skip those that have the forward table's mark.
 *
 * Each write of that table begins an *epoch*, which is part of the mark that it trusts. The forward table gives that mark
 * only afterwards, and only to packets that the new rules have let through. So no write leaves a connection unjudged.
 */

import { randomInt } from 'node:crypto'
import { forwardTable } from '../../core/kernel/tables/forward.ts'
import {
  markingInEpoch,
  skippingMarkedConnections,
} from '../../core/kernel/tables/forward-marks.ts'
import type { NftTableContents, NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { Clock } from '../../ports/clock.ts'
import type { TableWriteOutcome } from './managed-nft-table.ts'
import type { TableGroup, TableWriteOptions, WriteTable } from './table-group.ts'

/** While the rules keep changing, a new mark would be outdated at once. Until it comes, each packet is judged. */
const quietPeriodMs = 1_000

interface WrittenPolicy {
  readonly contents: NftTableContents
  /** The forward table's digest that these rules expect. */
  readonly digest: number | undefined
  readonly epoch: number
}

export class ForwardAndPolicy implements TableGroup {
  readonly #write: WriteTable
  readonly #clock: Clock
  #forward: NftTableContents | undefined
  #policy: { readonly table: NftTableDefinition; readonly contents: NftTableContents } | undefined
  #written: WrittenPolicy | undefined
  /** The epoch that was last written to the forward table. */
  #markedEpoch = 0
  #cancel = (): void => {}
  #isStopped = false

  constructor(write: WriteTable, clock: Clock) {
    this.#write = write
    this.#clock = clock
  }

  includes(table: NftTableDefinition): boolean {
    return table === forwardTable || table.judgesConnections === true
  }

  async reconcile(
    table: NftTableDefinition,
    contents: NftTableContents,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome> {
    if (table === forwardTable) this.#forward = contents
    else this.#policy = { table, contents }
    const outcome = await (table === forwardTable
      ? this.#writeForward(options)
      : this.#writePolicy(table, options))
    if (outcome !== 'as it was') this.#scheduleMarking()
    return outcome
  }

  async release(table: NftTableDefinition): Promise<void> {
    if (table === forwardTable) this.#forward = undefined
    else this.#policy = this.#written = undefined
  }

  stop(): void {
    this.#isStopped = true
    this.#cancel()
  }

  #scheduleMarking(): void {
    this.#cancel()
    if (this.#isStopped || !this.#policy || this.#forward?.digest === undefined) return
    // A failure only costs time, and the table's own next check reports it.
    const mark = () => void Promise.allSettled([this.#agreeOnMark()])
    this.#cancel = this.#clock.schedule(this.#clock.now() + quietPeriodMs, mark)
  }

  async #agreeOnMark(): Promise<void> {
    if (this.#policy) await this.#writePolicy(this.#policy.table)
    if (!this.#isStopped && this.#written?.epoch !== this.#markedEpoch) await this.#writeForward()
  }

  #writeForward(options?: TableWriteOptions): Promise<TableWriteOutcome> {
    const contentsNow = () => {
      this.#markedEpoch = this.#written?.epoch ?? this.#markedEpoch
      return this.#forward && markingInEpoch(this.#forward, this.#markedEpoch)
    }
    return this.#write(forwardTable, contentsNow, options)
  }

  async #writePolicy(
    table: NftTableDefinition,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome> {
    let next: WrittenPolicy | undefined
    let isSameEpoch = false
    const contentsNow = ({ needsRepair }: { needsRepair: boolean }) => {
      const { contents } = this.#policy ?? {}
      const { digest } = this.#forward ?? {}
      const last = this.#written
      if (!contents) return undefined
      // While the table was damaged, connections may have got the mark without a verdict.
      const isInDoubt = needsRepair || options?.isResync
      isSameEpoch = last?.contents === contents && last.digest === digest && !isInDoubt
      next = isSameEpoch && last ? last : { contents, digest, epoch: randomInt(2 ** 24) }
      this.#written = undefined
      return digest === undefined
        ? contents
        : skippingMarkedConnections(contents, digest ^ next.epoch)
    }
    const outcome = await this.#write(table, contentsNow, options)
    if (isSameEpoch && outcome !== 'as it was') {
      // The damage has shown only during the write.
      await this.#writePolicy(table)
      return outcome
    }
    this.#written = this.#policy && next
    return outcome
  }
}
