/**
 * Maintains the rules for forwarded packets and the policy of FORWARD: reads the host's firewall once, plans, and writes
 * the differences. starling's own table is written first and removed last, because it closes what the other rules open.
 */

import type { Family } from '../../../core/ip/address.ts'
import { type DesiredForwardRules, needsForwardRules } from '../../../core/kernel/resources.ts'
import { type ForwardTableState, forwardTable } from '../../../core/kernel/tables/forward.ts'
import { families, type NftTableDefinition } from '../../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Clock } from '../../../ports/clock.ts'
import { errorMessageOf } from '../../../ports/errors.ts'
import type { NftChange } from '../../../ports/nftables.ts'
import {
  findUnrecordedChanges,
  readSavedForwardingChange,
  recordForwardingChange,
  recordThatGuestsCameFirst,
  switchForwardingOff,
} from '../forward-policy/forwarding-change.ts'
import { isDockerPossiblyRunning } from '../forward-policy/host-settings.ts'
import type { PolicyScope } from '../forward-policy/policy-facts.ts'
import { TableMissingError, type TableWriteOutcome } from '../managed-nft-table.ts'
import { firewalldTableName } from '../nft-chains.ts'
import { type FirewallCommandRunner, ProgramError, runProgram } from '../program.ts'
import { assumeStrictestLimits } from './firewalld-limits.ts'
import { noChains, type OwnChains } from './own-chains.ts'
import { planChanges, type TableChange } from './plan.ts'
import { planTable } from './plan-table.ts'
import { type FirewallSnapshot, namingTable, readFirewallSnapshot } from './snapshot.ts'

export interface ForwardRuleInstallerOptions {
  readonly name: string
  readonly clock?: Pick<Clock, 'now'>
  readonly ownTables: readonly NftTableDefinition[]
  /** Writes starling's own table, or removes it. */
  writeTable(state: ForwardTableState | undefined): Promise<TableWriteOutcome | undefined>
  readonly write?: FirewallCommandRunner
  readonly isDryRun?: boolean | undefined
  /** True if dockerd is about to start. */
  readonly expectsDocker?: boolean | undefined
  /** True if the desired rules are a guess, which only serves to set the policy. */
  readonly isGuess?: boolean | undefined
}

interface SettledReading {
  readonly desired: DesiredForwardRules
  readonly snapshot: FirewallSnapshot
  readonly until: Millis
}

/** Legacy iptables reports no changes. So a reading with its rules is never reused, and any other expires. */
const readingValidMs = 30_000

const withoutMembers = ({ cluster, remoteSubnets, announced, ...rest }: DesiredForwardRules) => rest

export class ForwardRuleInstaller {
  readonly #options: ForwardRuleInstallerOptions
  #written: ReadonlyMap<string, OwnChains> = new Map()
  #state: ForwardTableState | undefined
  /** True at first, because an earlier run may have left the pass chain behind. */
  #mayHavePassChain = true
  #lacksConnmarkModule = false
  /** The last reading of the firewall, if that needed no change, and no change has been reported since. */
  #settled: SettledReading | undefined
  #changeCount = 0
  /** The families in which the policy has been set to DROP, for the caller to take and report. */
  readonly dropPoliciesSet: Family[] = []

  constructor(options: ForwardRuleInstallerOptions) {
    this.#options = options
  }

  /** False if the firewall need not even be read. Announced prefixes alone need rules only to pass the policy. */
  hasWork(desired: DesiredForwardRules): boolean {
    return (
      this.#scopeOfPolicy(desired) !== undefined || desired.opens || desired.allowFrom !== undefined
    )
  }

  /** If one step fails, the others still run before the call rejects with a ProgramError or a TableMissingError. */
  async reconcile(desired: DesiredForwardRules): Promise<TableWriteOutcome> {
    const { name, writeTable, isGuess } = this.#options
    const policy = this.#scopeOfPolicy(desired)
    const settled = this.#takeReadingFor(desired)
    const changeCount = this.#changeCount
    const snapshot =
      settled?.snapshot ?? (await readFirewallSnapshot({ ...this.#options, desired, policy }))
    const state = this.#planTable(desired, snapshot)
    const failures: unknown[] = []
    const plan = (each: ForwardTableState) =>
      planChanges({ name, snapshot, state: each, written: this.#written, isGuess })
    // A guess writes no table, so its pass chain cannot rely on marks.
    let changes = plan(isGuess ? { ...state, markCarrier: undefined } : state)
    const isSettled = !isIncomplete(snapshot) && changes.every(({ script }) => !script)
    // Only a fresh reading may lead to a change of other programs' chains.
    if (settled && !isSettled) return this.reconcile(desired)
    const closes = Boolean(state.allowFrom ?? state.docker ?? state.firewalld)
    const needsTable =
      !isGuess &&
      needsForwardRules(desired) &&
      (closes || isIncomplete(snapshot) || changes.some(hasJumps))
    // Before a table stops marking packets, the other chains must accept the marks of connections.
    const areChainsFirst =
      state.markCarrier === 'connection' &&
      snapshot.nftChains.some(
        (each) => each.table === name + forwardTable.suffix && each.name === 'unmark',
      )
    const outcomes: (TableWriteOutcome | undefined)[] = []
    if (areChainsFirst) outcomes.push(...(await this.#apply(changes, failures)))
    try {
      if (needsTable && !this.#isOutdated(state)) outcomes.push(await writeTable(state))
    } catch (thrown) {
      if (closes || snapshot.hasNft) failures.unshift(asMissingTable(thrown, desired))
      changes = plan({ ...state, markCarrier: undefined })
    }
    if (!areChainsFirst) outcomes.push(...(await this.#apply(changes, failures)))
    // The next round does without the missing module, so only its failures count.
    if (this.#isOutdated(state)) return this.reconcile(desired)
    if (failures.length === 0 && changes.some((each) => each.needsSecondRound))
      outcomes.push(await this.reconcile(desired))
    if (!isGuess && !needsTable && failures.length === 0) await writeTable(undefined)
    if (policy) this.#mayHavePassChain = changes.some((each) => each.policy?.pass?.jumps.length)
    if (snapshot.policy?.didGuestsComeFirst && !this.#options.isDryRun) recordThatGuestsCameFirst()
    // Without either setting, the table only shortens the rules for announced prefixes, which work without it.
    if (state.opens || state.allowFrom) throwFirst([...failures, ...failuresToReadRules(snapshot)])
    throwFirst(failuresOfPolicy(snapshot, failures))
    const until = settled?.until ?? (this.#options.clock?.now() ?? -Infinity) + readingValidMs
    const isWatched = snapshot.iptables.every(({ program }) => program.endsWith('-nft'))
    if (isSettled && isWatched && changeCount === this.#changeCount)
      this.#settled = { desired, snapshot, until }
    return (['restored', 'written'] as const).find((each) => outcomes.includes(each)) ?? 'as it was'
  }

  /**
   * Removes all rules. With `policy`, it also removes the pass chain, and keeps or undoes our changes to the policy,
   * which it returns. Does nothing if neither iptables nor nft is installed. Rejects with a ProgramError on failure.
   */
  async remove(
    options: { policy?: 'keep' | 'undo' } = {},
  ): Promise<NonNullable<TableChange['policy']>[]> {
    const { name } = this.#options
    const markers = options.policy === 'undo' ? readMarkers() : ({ 4: 'none', 6: 'none' } as const)
    const policy = options.policy && { markers, expectsDocker: false, bridge: '' }
    const snapshot = await readFirewallSnapshot({ ...this.#options, desired: undefined, policy })
    const failures: unknown[] = []
    const changes = planChanges({ name, snapshot, state: undefined, written: this.#written })
    this.#state = undefined
    this.forgetReading()
    for (const each of changes) if (each.policy?.switchesForwardingOff) switchForwardingOff(6)
    await this.#apply(changes, failures)
    throwFirst(failures)
    await this.#options.writeTable(undefined)
    throwFirst(policy ? failuresOfPolicy(snapshot, []) : snapshot.failures)
    return changes.flatMap((each) => each.policy ?? [])
  }

  /** Called when another program may have changed the firewall. */
  forgetReading(): void {
    this.#changeCount += 1
    this.#settled = undefined
  }

  /** A host or a prefix that comes or goes usually changes only the sets of our own table. */
  #takeReadingFor(desired: DesiredForwardRules): SettledReading | undefined {
    const last = this.#settled
    this.#settled = undefined
    const serves =
      last !== undefined &&
      (this.#options.clock?.now() ?? Infinity) < last.until &&
      isDeepEqual(withoutMembers(last.desired), withoutMembers(desired)) &&
      !isDeepEqual(last.desired, desired)
    return serves ? last : undefined
  }

  /** True if a change may affect whether forwarded packets are dropped. */
  isAffectedBy({ table, objectKind }: NftChange): boolean {
    return (
      /^ip6? (filter|raw|mangle)$/.test(table) ||
      objectKind === 'base chain' ||
      this.#written.has(table)
    )
  }

  /** Records that starling switches forwarding on. Returns undefined if the policy needs no attention. */
  #scopeOfPolicy(desired: DesiredForwardRules): PolicyScope | undefined {
    const { isDryRun, expectsDocker = false } = this.#options
    if (!desired.policy) return undefined
    const unrecorded = findUnrecordedChanges(desired)
    // Where sysctls are read-only, no marker appears, and the policy is left alone.
    for (const family of isDryRun ? [] : unrecorded) recordForwardingChange(family, 'switched-on')
    const markers = readMarkers()
    for (const family of isDryRun ? unrecorded : []) markers[family] = 'switched-on'
    const has = (marker: string) => markers[4] === marker || markers[6] === marker
    const isNearDocker = expectsDocker || isDockerPossiblyRunning()
    const isNeeded =
      has('limited') || (isNearDocker && (has('switched-on') || this.#mayHavePassChain))
    return isNeeded ? { markers, expectsDocker, bridge: desired.bridge } : undefined
  }

  #planTable(desired: DesiredForwardRules, snapshot: FirewallSnapshot): ForwardTableState {
    const planned = planTable(desired, snapshot)
    // Rules that we could not read may still be there, and those of a firewalld that reloads will be back in a moment.
    const isPartial =
      isIncomplete(snapshot) || snapshot.nftTables.has(`inet ${firewalldTableName}_policy_drop`)
    const before = isPartial ? this.#state : undefined
    const firewalld =
      before?.firewalld?.admitsAnybody && !planned.firewalld?.admitsAnybody
        ? before.firewalld
        : (planned.firewalld ?? before?.firewalld ?? assumeStrictestLimits(desired, snapshot))
    // A connection has one mark, which is left to the agent with the default protocol number.
    const needsPacketMarks =
      firewalld?.acceptsStandIns || this.#lacksConnmarkModule || this.#options.name !== 'starling'
    const markCarrier = planned.markCarrier && (needsPacketMarks ? 'packet' : planned.markCarrier)
    this.#state = { ...planned, docker: planned.docker ?? before?.docker, firewalld, markCarrier }
    return this.#state
  }

  #isOutdated({ markCarrier }: ForwardTableState): boolean {
    return markCarrier === 'connection' && this.#lacksConnmarkModule
  }

  async #apply(changes: readonly TableChange[], failures: unknown[]): Promise<TableWriteOutcome[]> {
    const { write = runProgram, isDryRun } = this.#options
    const outcomes: TableWriteOutcome[] = []
    const written = new Map<string, OwnChains>()
    for (const { key, wanted, existingJumps, command, script, policy } of changes) {
      const expected = Math.min(wanted.jumps.length, this.#written.get(key)?.jumps.length ?? 0)
      try {
        if (script) await write(command, script)
        if (script) outcomes.push(existingJumps < expected ? 'restored' : 'written')
        written.set(key, wanted)
        if (policy?.policy === 'DROP') this.dropPoliciesSet.push(policy.family)
        // After a removal the marker stays, so that the next agent sets the policy again.
        if (policy?.marker && policy.marker !== 'none' && !isDryRun)
          recordForwardingChange(policy.family, policy.marker)
      } catch (thrown) {
        written.set(key, noChains)
        this.#lacksConnmarkModule ||= /Extension connmark|match .connmark/.test(
          errorMessageOf(thrown),
        )
        failures.push(command[0] === 'nft' ? namingTable(key, thrown) : thrown)
      }
    }
    this.#written = written
    return outcomes
  }
}

const readMarkers = () => ({ 4: readSavedForwardingChange(4), 6: readSavedForwardingChange(6) })

function throwFirst(failures: readonly unknown[]): void {
  if (failures.length > 0) throw failures[0]
}

const failuresToReadRules = ({ failures, hasNft, iptables }: FirewallSnapshot): unknown[] => [
  ...failures,
  ...(hasNft || iptables[0] ? [] : [new ProgramError('the program iptables is not there', true)]),
]

/** A host without a working iptables has no pass chain to remove, so failures count only if a policy is at stake. */
function failuresOfPolicy(snapshot: FirewallSnapshot, ofWrites: unknown[]): readonly unknown[] {
  const { policy, failures, hasIncompatibleFilter } = snapshot
  const atStake = families.filter((v) => /limited|switched-on/.test(policy?.markers[v] ?? ''))
  if (!policy || atStake.length === 0) return []
  if (atStake.every((v) => policy.variants.some(({ family }) => family === v))) return ofWrites
  const incompatible = 'iptables cannot read the table filter, which has rules made by nft'
  return hasIncompatibleFilter ? [new ProgramError(incompatible)] : failures
}

/** True if the host may have rules that the snapshot lacks. */
const isIncomplete = ({ failures, hasNft }: FirewallSnapshot): boolean =>
  failures.length > 0 || !hasNft

/** True if packets reach a chain of ours, which relies on the marks of our table. */
const hasJumps = ({ wanted, policy }: TableChange): boolean =>
  wanted.jumps.length > 0 || Boolean(policy?.pass?.jumps.length)

/** With `allowFrom`, containers wait for the table, so a failed write must not pass for a lesser fault. */
const asMissingTable = (thrown: unknown, { allowFrom }: DesiredForwardRules): unknown =>
  allowFrom ? new TableMissingError(errorMessageOf(thrown), { cause: thrown }) : thrown
