/** Lets a table run the shared chains of its tenants while it exists. Rules reach their new place before they leave the old one. */

import {
  carry,
  sharedObjectsOf,
  withoutSharedObjects,
} from '../../core/kernel/tables/shared-chains.ts'
import type {
  NftTableContents,
  NftTableDefinition,
  NftTableObjects,
} from '../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import { TableMissingError, type TableWriteOutcome } from './managed-nft-table.ts'
import type { TableGroup, TableWriteOptions, WriteTable } from './table-group.ts'

export class CarrierAndTenants implements TableGroup {
  readonly #carrier: NftTableDefinition
  readonly #write: WriteTable
  /** The wanted contents of each table. After a failure, the last contents that were written. */
  readonly #wanted = new Map<NftTableDefinition, NftTableContents | undefined>()
  /** What the carrier runs for each tenant. */
  #carried = new Map<NftTableDefinition, NftTableObjects>()
  /** The tenants whose own tables may lack their shared rules. */
  readonly #dependent = new Set<NftTableDefinition>()
  /** True while the carrier is being written without its tenants, so that none may move in. */
  #isEvicting = false

  constructor(carrier: NftTableDefinition, write: WriteTable) {
    this.#carrier = carrier
    this.#write = write
  }

  includes(table: NftTableDefinition): boolean {
    return table === this.#carrier || table.carrier === this.#carrier
  }

  async reconcile(
    table: NftTableDefinition,
    contents: NftTableContents,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome> {
    const before = this.#wanted.get(table)
    // Record this at once, so that a queued write of the carrier includes a tenant's rules.
    this.#wanted.set(table, contents)
    try {
      if (table === this.#carrier) return await this.#reconcileCarrier(options)
      if (!isDeepEqual(this.#carried.get(table), sharedObjectsOf(contents)))
        await this.#writeCarrier().catch(() => this.#carried.delete(table))
      return await this.#writeTenant(table, options)
    } catch (thrown) {
      this.#wanted.set(table, before)
      throw thrown
    }
  }

  async release(table: NftTableDefinition): Promise<void> {
    this.#wanted.delete(table)
    this.#dependent.delete(table)
    if (table === this.#carrier) return this.#moveTenantsOut()
    await this.#write(this.#carrier, () => undefined)
    if (this.#carried.has(table)) await this.#writeCarrier()
  }

  async #reconcileCarrier(options?: TableWriteOptions): Promise<TableWriteOutcome> {
    const before = this.#carried
    try {
      const outcome = await this.#writeCarrier(options)
      const newcomers = [...this.#carried.keys()].filter((tenant) => !before.has(tenant))
      // A tenant's own next check reports its failure.
      await Promise.allSettled(newcomers.map((tenant) => this.#writeTenant(tenant)))
      return outcome
    } catch (thrown) {
      if (this.#sharedObjects().size === 0) throw thrown
      // A tenant's rules may be the cause, so try without them.
      this.#isEvicting = true
      await this.#moveTenantsOut().catch(() => {
        if (!(thrown instanceof TableMissingError)) throw thrown
      })
      return await this.#write(this.#carrier, () => this.#wanted.get(this.#carrier), options)
    } finally {
      this.#isEvicting = false
    }
  }

  async #moveTenantsOut(): Promise<void> {
    // A write that is under way would move them in again.
    await this.#write(this.#carrier, () => undefined)
    const tenants = new Set([...this.#carried.keys(), ...this.#dependent])
    this.#carried = new Map()
    await Promise.all([...tenants].map((tenant) => this.#writeTenant(tenant)))
  }

  async #writeCarrier(options?: TableWriteOptions): Promise<TableWriteOutcome> {
    let shared: Map<NftTableDefinition, NftTableObjects> | undefined
    const contentsNow = () => {
      const own = this.#isEvicting ? undefined : this.#wanted.get(this.#carrier)
      shared = own && this.#sharedObjects()
      return own && shared && carry(own, [...shared.values()])
    }
    const outcome = await this.#write(this.#carrier, contentsNow, options)
    this.#carried = shared ?? this.#carried
    return outcome
  }

  async #writeTenant(
    table: NftTableDefinition,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome> {
    let isWhole = false
    const contentsNow = () => {
      const contents = this.#wanted.get(table)
      isWhole = !this.#carried.has(table)
      if (!contents || isWhole) return contents
      this.#dependent.add(table)
      return withoutSharedObjects(contents)
    }
    const outcome = await this.#write(table, contentsNow, options)
    if (isWhole) this.#dependent.delete(table)
    return outcome
  }

  /** Sorted by name, so that the rules do not depend on the order of the requests. */
  #sharedObjects(): Map<NftTableDefinition, NftTableObjects> {
    const tenants = [...this.#wanted].flatMap(([table, contents]) =>
      contents && table !== this.#carrier ? [[table, sharedObjectsOf(contents)] as const] : [],
    )
    return new Map(tenants.sort(([a], [b]) => (a.name < b.name ? -1 : 1)))
  }
}
