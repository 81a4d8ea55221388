/**
 * Writes the agent's tables. A table with a `carrier` shares that table's filter chains while both exist. Its rules reach
 * their new place before they leave the old one.
 */

import { shareChains, type TableRole } from '../../core/kernel/tables/shared-chains.ts'
import type { NftTableContents, NftTableDefinition } from '../../core/kernel/tables/table.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { kernelTableNames, TableMissingError, type TableWriteOutcome } from './managed-nft-table.ts'
import type { ManagedNftTables } from './managed-nft-tables.ts'

type Write = (
  contents: NftTableContents,
  options?: { readonly isResync?: boolean },
) => Promise<TableWriteOutcome>

export interface TableWriter {
  reconcile(table: NftTableDefinition, ...request: Parameters<Write>): Promise<TableWriteOutcome>
  /** Stops maintaining the table, so that the caller can remove it. */
  release(table: NftTableDefinition): Promise<void>
}

export function createTableWriter(
  name: string,
  tables: readonly NftTableDefinition[],
  managed: ManagedNftTables,
): TableWriter {
  const writeOf =
    (table: NftTableDefinition): Write =>
    (...request) =>
      managed.reconcile(kernelTableNames(name, table), ...request)
  const pairs = new Map<NftTableDefinition, TablePair>()
  for (const tenant of tables) {
    if (!tenant.carrier) continue
    const pair = new TablePair({ carrier: writeOf(tenant.carrier), tenant: writeOf(tenant) })
    pairs.set(tenant, pair).set(tenant.carrier, pair)
  }
  return {
    reconcile: (table, ...request) =>
      pairs.get(table)?.reconcile(roleOf(table), ...request) ?? writeOf(table)(...request),
    async release(table) {
      await pairs.get(table)?.release(roleOf(table))
      managed.forget(kernelTableNames(name, table))
    },
  }
}

const roleOf = ({ carrier }: NftTableDefinition): TableRole => (carrier ? 'tenant' : 'carrier')

class TablePair {
  readonly #writers: Record<TableRole, Write>
  /** The wanted contents of each table. After a failure, the last contents that were written. */
  readonly #contents: Partial<Record<TableRole, NftTableContents | undefined>> = {}
  /** The tables whose repair has not been reported yet, because a request for the other table did it. */
  readonly #restored = new Set<TableRole>()
  /** True while the carrier may have the only copy of the tenant's filter rules. */
  #isShared = false
  readonly #queue = new SerialQueue()

  constructor(writers: Record<TableRole, Write>) {
    this.#writers = writers
  }

  reconcile(role: TableRole, ...request: Parameters<Write>): Promise<TableWriteOutcome> {
    const before = this.#contents[role]
    // Record this before queueing, so that a queued write of the carrier includes the tenant's rules.
    this.#contents[role] = request[0]
    return this.#queue.run(async () => {
      try {
        const outcome = await (role === 'carrier'
          ? this.#writeCarrier(...request)
          : this.#writeTenant(...request))
        return this.#restored.delete(role) ? 'restored' : outcome
      } catch (thrown) {
        this.#contents[role] = before
        throw thrown
      }
    })
  }

  release(role: TableRole): Promise<void> {
    this.#contents[role] = undefined
    return this.#separate().finally(() => this.#restored.delete(role))
  }

  /** Rewrites each table with only its own rules. */
  #separate(): Promise<void> {
    return this.#queue.run(async () => {
      if (!this.#isShared) return
      const { carrier, tenant } = this.#contents
      if (tenant) await this.#write('tenant', tenant)
      if (carrier) await this.#write('carrier', carrier)
      this.#isShared = false
    })
  }

  async #writeTenant(...[tenant, options]: Parameters<Write>): Promise<TableWriteOutcome> {
    const { carrier } = this.#contents
    const shared = carrier && shareChains({ carrier, tenant })
    if (!shared || !(await this.#tryWrite('carrier', shared.carrier)))
      return this.#write('tenant', tenant, options)
    this.#isShared = true
    return this.#write('tenant', shared.tenant, options)
  }

  async #writeCarrier(...[carrier, options]: Parameters<Write>): Promise<TableWriteOutcome> {
    const { tenant } = this.#contents
    if (!tenant) return this.#write('carrier', carrier, options)
    const shared = shareChains({ carrier, tenant })
    try {
      const outcome = await this.#write('carrier', shared.carrier, options)
      this.#isShared = true
      await this.#tryWrite('tenant', shared.tenant)
      return outcome
    } catch (thrown) {
      // The tenant's rules may be the cause, so try without them. If the carrier still runs them, they move out first.
      if (this.#isShared && !(thrown instanceof TableMissingError))
        await this.#write('tenant', tenant).catch(() => Promise.reject(thrown))
      const outcome = await this.#write('carrier', carrier, options)
      this.#isShared = false
      await this.#tryWrite('tenant', tenant)
      return outcome
    }
  }

  /** Ignores a failure, which the table's own next check reports. */
  #tryWrite(role: TableRole, contents: NftTableContents): Promise<boolean> {
    return this.#write(role, contents).then(
      () => true,
      () => false,
    )
  }

  async #write(role: TableRole, ...request: Parameters<Write>): Promise<TableWriteOutcome> {
    const outcome = await this.#writers[role](...request)
    if (outcome === 'restored') this.#restored.add(role)
    return outcome
  }
}
