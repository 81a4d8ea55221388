/**
 * Implements the settings `openForward` and `allowFrom`: reads the host's firewall once, plans, and writes the
 * differences. starling's own table is written first and removed last, because it closes what the other rules open.
 */

import type { DesiredForwardRules } from '../../../core/kernel/resources.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import type { NftTableDefinition } from '../../../core/kernel/tables/table.ts'
import { errorMessageOf } from '../../../ports/errors.ts'
import type { NftChange } from '../../../ports/nftables.ts'
import { TableMissingError, type TableWriteOutcome } from '../managed-nft-table.ts'
import { firewalldTableName } from '../nft-chains.ts'
import { type FirewallCommandRunner, ProgramError, runProgram } from '../program.ts'
import { assumeStrictestLimits } from './firewalld-limits.ts'
import { findJumpsInIptables, iptablesScriptFor } from './iptables-script.ts'
import { findJumpsInNftTable, hasShapeOf, nftScriptFor } from './nft-script.ts'
import { isManagedThroughNft, noChains, type OwnChains, type Place } from './own-chains.ts'
import { planFilterTable, planRawTable } from './plan-iptables.ts'
import { planNftTable } from './plan-nftables.ts'
import { planTable } from './plan-table.ts'
import { type FirewallSnapshot, namingTable, readFirewallSnapshot } from './snapshot.ts'

export interface ForwardRuleInstallerOptions {
  readonly name: string
  readonly ownTables: readonly NftTableDefinition[]
  /** Writes starling's own table, or removes it. */
  writeTable(state: ForwardTableState | undefined): Promise<TableWriteOutcome | undefined>
  readonly write?: FirewallCommandRunner
}

/** The change to one table of another program. */
interface TableChange {
  readonly key: string
  readonly wanted: OwnChains
  readonly existing: readonly Place[]
  /** Undefined if the table is up to date. */
  readonly apply: (() => Promise<unknown>) | undefined
}

export class ForwardRuleInstaller {
  readonly #options: Required<ForwardRuleInstallerOptions>
  /** The chains and jumps that the last run left in each table. */
  #written: ReadonlyMap<string, OwnChains> = new Map()
  #state: ForwardTableState | undefined

  constructor(options: ForwardRuleInstallerOptions) {
    this.#options = { write: runProgram, ...options }
  }

  /** If one step fails, the others still run before the call rejects with a ProgramError or a TableMissingError. */
  async reconcile(desired: DesiredForwardRules): Promise<TableWriteOutcome> {
    const { writeTable } = this.#options
    const snapshot = await readFirewallSnapshot({ ...this.#options, desired })
    const state = this.#planTable(desired, snapshot)
    const failures: unknown[] = [...snapshot.failures]
    let changes = this.#planChanges(snapshot, state)
    const closes = Boolean(state.allowFrom ?? state.docker ?? state.firewalld)
    const needsTable =
      closes ||
      isIncomplete(snapshot) ||
      changes.some(({ wanted }) => wanted.jumps.length > 0) ||
      (state.announced.length > 0 && mayGetDropPolicy(snapshot))
    let ofTable: TableWriteOutcome | undefined
    try {
      if (needsTable) ofTable = await writeTable(state)
    } catch (thrown) {
      if (closes || snapshot.hasNft) failures.unshift(asMissingTable(thrown, state))
      changes = this.#planChanges(snapshot, { ...state, usesMarks: false })
    }
    const outcomes = [ofTable, ...(await this.#apply(changes, failures))]
    if (!needsTable && failures.length === 0) await writeTable(undefined)
    if (!snapshot.hasNft && snapshot.iptables.length === 0)
      failures.push(new ProgramError('the program iptables is not there', true))
    // Without either setting, the table only shortens the rules for announced prefixes, which work without it.
    if (failures.length > 0 && (state.opens || state.allowFrom)) throw failures[0]
    return (['restored', 'written'] as const).find((each) => outcomes.includes(each)) ?? 'as it was'
  }

  /** Removes all rules. Does nothing if neither iptables nor nft is installed. Rejects with a ProgramError on failure. */
  async remove(): Promise<void> {
    const snapshot = await readFirewallSnapshot({ ...this.#options, desired: undefined })
    const failures: unknown[] = []
    this.#state = undefined
    await this.#apply(this.#planChanges(snapshot), failures)
    if (failures.length > 0) throw failures[0]
    await this.#options.writeTable(undefined)
    if (snapshot.failures.length > 0) throw snapshot.failures[0]
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  isAffectedBy({ table, objectKind }: NftChange): boolean {
    return (
      /^ip6? (filter|raw|mangle)$/.test(table) ||
      objectKind === 'base chain' ||
      this.#written.has(table)
    )
  }

  #planTable(desired: DesiredForwardRules, snapshot: FirewallSnapshot): ForwardTableState {
    const planned = planTable(desired, snapshot)
    // Rules that we could not read may still be there, and those of a firewalld that reloads will be back in a moment.
    const isPartial =
      isIncomplete(snapshot) || snapshot.nftTables.has(`inet ${firewalldTableName}_policy_drop`)
    const before = isPartial ? this.#state : undefined
    this.#state = {
      ...planned,
      docker: planned.docker ?? before?.docker,
      firewalld:
        before?.firewalld?.admitsAnybody && !planned.firewalld?.admitsAnybody
          ? before.firewalld
          : (planned.firewalld ?? before?.firewalld ?? assumeStrictestLimits(desired, snapshot)),
    }
    return this.#state
  }

  /** Without `state`, the changes remove our chains. */
  #planChanges(snapshot: FirewallSnapshot, state?: ForwardTableState): TableChange[] {
    const { name, write } = this.#options
    const inIptables = snapshot.iptables.flatMap((variant) =>
      (['filter', 'raw'] as const).map((table): TableChange => {
        const forwarding = snapshot.forwarding[variant.family]
        const planner = table === 'filter' ? planFilterTable : planRawTable
        const wanted = state ? planner({ state, name, variant, forwarding }) : noChains
        const lines = iptablesScriptFor(variant[table], name, wanted)
        const input = [`*${table}`, ...lines, 'COMMIT', ''].join('\n')
        const apply = () => write([`${variant.program}-restore`, '--noflush', '-w', '5'], input)
        return {
          key: `${variant.program} ${table}`,
          wanted,
          existing: findJumpsInIptables(variant[table], name),
          apply: lines.length > 0 ? apply : undefined,
        }
      }),
    )
    const inNftables = [...snapshot.nftTables].map(([tableName, table]): TableChange => {
      const isManaged = snapshot.managedByIptables.has(tableName)
      const isOurs = (chain: string) => isManagedThroughNft(name, chain, { isManaged })
      const opened = { tableName, table, isOurs }
      const wanted = state ? planNftTable({ state, name, tableName, table }) : noChains
      const isUpToDate =
        hasShapeOf(opened, wanted) &&
        (wanted.jumps.length === 0 || textOf(wanted) === textOf(this.#written.get(tableName)))
      const apply = () =>
        write(['nft', '-f', '-'], nftScriptFor(opened, wanted).join('\n')).catch((thrown) => {
          throw namingTable(tableName, thrown)
        })
      return {
        key: tableName,
        wanted,
        existing: findJumpsInNftTable(opened),
        apply: isUpToDate ? undefined : apply,
      }
    })
    return [...inIptables, ...inNftables]
  }

  async #apply(changes: readonly TableChange[], failures: unknown[]): Promise<TableWriteOutcome[]> {
    const outcomes: TableWriteOutcome[] = []
    const written = new Map<string, OwnChains>()
    for (const { key, wanted, existing, apply } of changes) {
      written.set(key, wanted)
      if (!apply) continue
      const expected = Math.min(wanted.jumps.length, this.#written.get(key)?.jumps.length ?? 0)
      outcomes.push(existing.length < expected ? 'restored' : 'written')
      await apply().catch((thrown) => {
        written.set(key, noChains)
        failures.push(thrown)
      })
    }
    this.#written = written
    return outcomes
  }
}

/** True if the host may have rules that the snapshot lacks. */
const isIncomplete = ({ failures, hasNft }: FirewallSnapshot): boolean =>
  failures.length > 0 || !hasNft

/** True if starling has set the policy of FORWARD to DROP, or will do so if Docker starts. */
const mayGetDropPolicy = ({ forwarding }: FirewallSnapshot): boolean =>
  Object.values(forwarding).some((change) => change === 'limited' || change === 'switched-on')

/** With `allowFrom`, containers wait for the table, so a failed write must not pass for a lesser fault. */
const asMissingTable = (thrown: unknown, { allowFrom }: ForwardTableState): unknown =>
  allowFrom ? new TableMissingError(errorMessageOf(thrown), { cause: thrown }) : thrown

const textOf = ({ chains, jumps }: OwnChains = noChains): string =>
  [...chains.values(), jumps.map(({ rule }) => rule)].join()
