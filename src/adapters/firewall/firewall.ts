/**
 * Implements the Firewall port with the host's programs: nft for tables, iptables for the rules that let packets pass.
 */

import type { FirewallRequest, ResourceOutcome, Survey } from '../../core/kernel/resources.ts'
import { isNameable, type Table } from '../../core/kernel/tables/table.ts'
import type { OwnTables } from '../../core/kernel/tables/tables.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Firewall } from '../../ports/firewall.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { BusyTable } from './busy-table.ts'
import { HostRules } from './host-rules.ts'
import { type NftWatch, trustMs, watchNftables } from './monitor.ts'
import { OpeningRule } from './opening.ts'
import { ProgramError, run, type Write } from './program.ts'
import { type Remains, remainsOf } from './remains.ts'
import { survey } from './survey.ts'
import { AbsentTable, KeptTable, kernelNames, removeTable, type TableOutcome } from './table.ts'

export interface FirewallOptions {
  readonly name: string
  readonly clock: Clock
  /** Runs the programs that change the firewall. A dry run only records them. */
  readonly write?: Write
}

type Outcome = TableOutcome | 'removed'

/** A busy table is listed no more often than this, even if the monitor may have missed a change. */
const busyListingMs = 20_000

export function programFirewall({ name, clock, write = run }: FirewallOptions): Firewall {
  const rules = new HostRules(clock, () => changed?.())
  // Legacy iptables sends no notification of our own writes either.
  const opening = new OpeningRule(name, (...args) =>
    write(...args).finally(() => rules.markDirty()),
  )
  const keepers = new Map<Table, KeptTable | BusyTable>()
  /** The resources that this run may have written. */
  const kept = new Set<string>()
  /** When each large table was last listed, unless nft has reported a change since. */
  const listedAt = new Map<Table, number>()
  let listing: Promise<Remains> | undefined
  let changed: (() => void) | undefined
  let monitor: NftWatch | undefined
  let isSurveying = false
  let tables: OwnTables = {}
  const watchedSince = () => monitor?.since() ?? Number.POSITIVE_INFINITY
  const concerns = (line: string): boolean => {
    for (const keeper of keepers.values()) {
      if (!(keeper instanceof BusyTable)) continue
      const isAltered = keeper.heard(line)
      if (isAltered || keeper.isNamedIn(line)) return isAltered
    }
    for (const table of listedAt.keys())
      if (line.includes(name + table.suffix)) listedAt.delete(table)
    if (isSurveying && rules.concerns(line)) {
      rules.markDirty()
      return true
    }
    return line.includes(` inet ${name}`) || /\bip6? filter\b/.test(line) || opening.concerns(line)
  }
  const isWatching = (): boolean => kept.size > 0 || isSurveying
  const watch = (): void => {
    if (isWatching() && changed) monitor ??= watchNftables({ concerns, changed, clock })
  }
  const stop = async (): Promise<void> => {
    const stopping = monitor?.stop()
    monitor = undefined
    await stopping
  }
  const inspect = async (asked: Survey | undefined): Promise<ResourceOutcome> => {
    isSurveying = asked !== undefined
    if (!asked) {
      rules.markDirty()
      if (!isWatching()) await stop()
      return { error: '' }
    }
    watch()
    await rules.refresh(watchedSince())
    return { error: '', findings: await survey(rules, asked) }
  }
  const keeperOf = (table: Table): KeptTable | BusyTable => {
    const keeper =
      keepers.get(table) ??
      (table.isBusy
        ? new BusyTable(kernelNames(name, table), write)
        : new KeptTable(name + table.suffix, write))
    keepers.set(table, keeper)
    return keeper
  }
  const remove = async ({ resource, table }: FirewallRequest): Promise<Outcome> => {
    // Requests that come together share one run of nft.
    listing ??= remainsOf(name).finally(() => {
      listing = undefined
    })
    const remains = await listing
    const isThere = kept.has(resource) || (table ? remains.hasTable(table) : remains.hasOpening)
    if (table) keepers.delete(table)
    if (isThere) await (table ? removeTable(name, table, write) : opening.remove())
    kept.delete(resource)
    if (!isWatching()) await stop()
    return isThere && table?.filtersBridge ? 'removed' : 'as it was'
  }
  const keepTable = (table: Table, desired: unknown): Promise<TableOutcome> => {
    const contents = checked(table.contents(desired))
    const at = listedAt.get(table) ?? Number.NEGATIVE_INFINITY
    const isWatched = watchedSince() <= at && clock.now() < at + trustMs
    const isUntouched = isWatched || (table.isBusy === true && clock.now() < at + busyListingMs)
    if (table.isLarge && !isUntouched) listedAt.set(table, clock.now())
    return keeperOf(table)
      .keep(contents, { isUntouched })
      .catch((thrown) => {
        listedAt.delete(table)
        throw thrown
      })
  }
  const apply = (request: Exclude<FirewallRequest, { resource: 'survey' }>): Promise<Outcome> => {
    if (!request.desired) return remove(request)
    kept.add(request.resource)
    watch()
    return request.table
      ? keepTable(request.table, request.desired)
      : opening.keep(checked(request.desired))
  }
  return {
    async reconcile(request) {
      try {
        if (!request.table && request.resource === 'survey') return await inspect(request.desired)
        const outcome = await apply(request)
        if (request.table) tables = { ...tables, [request.resource]: request.desired }
        if (outcome === 'removed') return { error: '', wasRemoved: true }
        return { error: '', restored: outcome === 'restored' ? [request.resource] : [] }
      } catch (thrown) {
        const isProgramMissing = thrown instanceof ProgramError && thrown.isAbsent
        return {
          error: reasonOf(thrown),
          isAbsent: thrown instanceof AbsentTable,
          isProgramMissing,
        }
      }
    },
    watch(listener) {
      changed = listener
      watch()
    },
    tables: () => tables,
    stop,
  }
}

function checked<T extends { readonly bridge?: string }>(wanted: T): T {
  if (isNameable(wanted.bridge ?? '')) return wanted
  throw new ProgramError(`no rule can name the bridge ${JSON.stringify(wanted.bridge)}`, false)
}
