/** Writes the agent's tables. Some depend on each other, so a request for one table may also write another. */

import type { NftTableContents, NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { Clock } from '../../ports/clock.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { CarrierAndTenants } from './carrier-and-tenants.ts'
import { ForwardAndPolicy } from './forward-and-policy.ts'
import { kernelTableNames, type TableWriteOutcome } from './managed-nft-table.ts'
import type { ManagedNftTables } from './managed-nft-tables.ts'
import type { TableGroup, TableWriteOptions, WriteTable } from './table-group.ts'

export interface TableWriter {
  reconcile(
    table: NftTableDefinition,
    contents: NftTableContents,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome>
  /** Stops maintaining the table, so that the caller can remove it. */
  release(table: NftTableDefinition): Promise<void>
  stop(): void
}

interface TableWriterDeps {
  readonly name: string
  readonly tables: readonly NftTableDefinition[]
  readonly managed: ManagedNftTables
  readonly clock: Clock
}

export function createTableWriter({ name, tables, managed, clock }: TableWriterDeps): TableWriter {
  const queue = new SerialQueue()
  /** The tables whose repair has not been reported yet. A request for another table may have done it. */
  const restored = new Set<NftTableDefinition>()
  const write: WriteTable = (table, contentsNow, options) =>
    queue.runFor(table.name, async () => {
      const names = kernelTableNames(name, table)
      const contents = contentsNow({ needsRepair: managed.needsRepair(names) })
      if (!contents) return 'as it was'
      const outcome = await managed.reconcile(names, contents, options)
      if (outcome === 'restored') restored.add(table)
      return outcome
    })
  const forwardAndPolicy = new ForwardAndPolicy(write, clock)
  const carriers = new Set(tables.flatMap(({ carrier }) => carrier ?? []))
  const groups: readonly TableGroup[] = [
    forwardAndPolicy,
    ...[...carriers].map((carrier) => new CarrierAndTenants(carrier, write)),
  ]
  const groupOf = (table: NftTableDefinition) => groups.find((group) => group.includes(table))
  return {
    async reconcile(table, contents, options) {
      const outcome = await (groupOf(table)?.reconcile(table, contents, options) ??
        write(table, () => contents, options))
      return restored.delete(table) ? 'restored' : outcome
    },
    async release(table) {
      await groupOf(table)?.release(table)
      // A write that is under way would bring the table back.
      await write(table, () => undefined)
      restored.delete(table)
      managed.forget(kernelTableNames(name, table))
    },
    stop: () => forwardAndPolicy.stop(),
  }
}
