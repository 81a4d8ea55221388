/** Implements the `Firewall` interface with nft and iptables. */

import type {
  FirewallReconcileRequest,
  FirewallSurveyRequest,
  ResourceReconcileResult,
} from '../../core/kernel/resources.ts'
import { type ForwardTableState, forwardTable } from '../../core/kernel/tables/forward.ts'
import {
  isInterfaceNameUsableInRules,
  type NftTableDefinition,
} from '../../core/kernel/tables/table.ts'
import type { LastWrittenNftTables } from '../../core/kernel/tables/tables.ts'
import type { Clock } from '../../ports/clock.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { Firewall } from '../../ports/firewall.ts'
import type { NftChange, NftListener, NftListenerFactory } from '../../ports/nftables.ts'
import { isDockerEnabledAtBoot } from './forward-policy/host-settings.ts'
import {
  classifyForwarding,
  hasContainersOn,
  releaseForwarding,
} from './forward-policy/unused-forwarding.ts'
import {
  ForwardRuleInstaller,
  type ForwardRuleInstallerOptions,
} from './forward-rules/forward-rule-installer.ts'
import { HostFirewallRulesCache } from './host-firewall-rules-cache.ts'
import { findFirewallLeftovers, type LeftoverFirewallRules } from './leftovers.ts'
import {
  kernelTableNames,
  removeTable,
  TableMissingError,
  type TableWriteOutcome,
} from './managed-nft-table.ts'
import { ManagedNftTables } from './managed-nft-tables.ts'
import { explainMissingModules } from './missing-modules.ts'
import {
  type FirewallCommandRunner,
  ProgramError,
  prespawnNft,
  runProgram,
  stopPrespawnedNft,
} from './program.ts'
import { surveyHostFirewall } from './survey.ts'
import { createTableWriter } from './table-writer.ts'

export interface FirewallOptions
  extends Pick<ForwardRuleInstallerOptions, 'expectsDocker' | 'isGuess' | 'isDryRun'> {
  readonly name: string
  readonly ownTables: readonly NftTableDefinition[]
  readonly clock: Clock
  /**
   * Subscribes to nftables change notifications. Without them, we cannot know that a table is unmodified, so every
   * update rewrites the whole table.
   */
  readonly listen?: NftListenerFactory
  /** Runs the commands that change the firewall. A dry run passes a function that only records the commands. */
  readonly write?: FirewallCommandRunner
}

const prespawnDelayMs = 500

type Outcome = TableWriteOutcome | 'removed'

export function createFirewall({
  name,
  ownTables,
  clock,
  listen,
  write = runProgram,
  isDryRun,
  expectsDocker = isDockerEnabledAtBoot(),
  isGuess,
}: FirewallOptions): Firewall {
  let changed = (): void => {}
  let listener: NftListener | undefined
  let isStopped = false
  const catchUp = async (): Promise<boolean> => {
    if (!isStopped)
      listener ??= listen?.({
        onCommit: handleCommit,
        onMissed: (n) => managedTables.handleMissedCommits(n),
      })
    return (await listener?.catchUp()) ?? false
  }
  const rules = new HostFirewallRulesCache(clock, ownTables, () => changed())
  const managedTables = new ManagedNftTables({
    clock,
    write,
    catchUp,
    onRepairNeeded: () => changed(),
    onMissedTransaction() {
      rules.markDirty()
      forwardRules.forgetReading()
      changed()
    },
  })
  const tableWriter = createTableWriter({ name, tables: ownTables, managed: managedTables, clock })
  /** False at first, because an earlier run may have left the table behind. */
  let isForwardTableAbsent = false
  let forwardState: ForwardTableState | undefined
  const writeForwardTable = async (state: ForwardTableState | undefined) => {
    forwardState = state
    if (state) isForwardTableAbsent = false
    else await tableWriter.release(forwardTable)
    const outcome =
      state && (await tableWriter.reconcile(forwardTable, forwardTable.contents(state)))
    if (!state && !isForwardTableAbsent) await removeTable(name, forwardTable, write)
    isForwardTableAbsent = !state
    tables = { ...tables, forward: state }
    return outcome
  }
  const forwardRules = new ForwardRuleInstaller({
    name,
    clock,
    ownTables,
    writeTable: writeForwardTable,
    isDryRun,
    expectsDocker,
    isGuess,
    // Invalidate the cached rules after our own writes, because legacy iptables sends no change notifications.
    write: (...args) => write(...args).finally(() => rules.markDirty()),
  })
  /** True once the forward rules of an earlier run are known to be gone, until the firewall changes. */
  let isSwept = false
  /** The names of the firewall resources (tables and forward rules) that this process may have written. */
  const writtenResources = new Set<string>()
  let listing: Promise<LeftoverFirewallRules> | undefined
  let isSurveying = false
  let tables: LastWrittenNftTables = {}
  const tablesWithOwner = ownTables
    .filter(({ hasOwner }) => hasOwner)
    .flatMap((table) => kernelTableNames(name, table))
  const handleCommit = (changes: readonly NftChange[]): void => {
    // Ignore changes to set elements: the survey does not read named sets, so its verdicts cannot change.
    const others = managedTables
      .handleCommit(changes)
      .filter(({ objectKind }) => objectKind !== 'elements')
      .filter(({ table }) => !tablesWithOwner.includes(table))
    const isSurveyed = isSurveying && others.some((change) => rules.isAffectedBy(change))
    if (isSurveyed) rules.markDirty()
    // Also watch for changes to any table with our name. Restoring a saved rule set can bring back a table that we
    // have deleted.
    const isOurs = ({ table }: NftChange) => table.startsWith(`inet ${name}`)
    if (others.some(isOurs)) isForwardTableAbsent = false
    isSwept &&= others.length === 0
    if (others.length > 0) forwardRules.forgetReading()
    if (isSurveyed || others.some((change) => isOurs(change) || forwardRules.isAffectedBy(change)))
      changed()
  }
  const stopListening = async (): Promise<void> => {
    const stopping = listener?.stop()
    listener = undefined
    await stopping
  }
  let cancelPrespawn = (): void => {}
  /**
   * Starts an nft process in advance, to speed up the next write to a table marked `isUrgent`. The start is postponed
   * by `prespawnDelayMs`, because forking now would delay the work that follows the current write.
   */
  const schedulePrespawn = (): void => {
    const isWanted =
      !isStopped && ownTables.some(({ name, isUrgent }) => isUrgent && writtenResources.has(name))
    cancelPrespawn()
    if (isWanted) cancelPrespawn = clock.schedule(clock.now() + prespawnDelayMs, prespawnNft)
    else stopPrespawnedNft()
  }
  const stopIfIdle = async (): Promise<void> => {
    if (writtenResources.size === 0 && !isSurveying) await stopListening()
  }
  const runSurvey = async (
    surveyRequest: FirewallSurveyRequest | undefined,
  ): Promise<ResourceReconcileResult> => {
    isSurveying = surveyRequest !== undefined
    if (!surveyRequest) {
      rules.markDirty()
      await stopIfIdle()
      return {}
    }
    await rules.refresh({ isWatched: await catchUp() })
    return { findings: await surveyHostFirewall(rules, surveyRequest) }
  }
  const remove = async ({ resource, table }: FirewallReconcileRequest): Promise<Outcome> => {
    // List the agent's tables and rules in the kernel. Concurrent removals share the listing, so nft runs only once.
    listing ??= findFirewallLeftovers(name, ownTables).finally(() => {
      listing = undefined
    })
    const leftovers = await listing
    const isThere =
      writtenResources.has(resource) ||
      (table ? leftovers.hasTable(table) : leftovers.mayHaveForwardRules)
    if (table) await tableWriter.release(table)
    else isForwardTableAbsent = false
    if (isThere) await (table ? removeTable(name, table, write) : forwardRules.remove())
    writtenResources.delete(resource)
    await stopIfIdle()
    return isThere && table?.filtersBridge ? 'removed' : 'as it was'
  }
  const apply = async (
    request: Exclude<FirewallReconcileRequest, { resource: 'survey' }>,
  ): Promise<Outcome> => {
    // A node that has left must not route for its LAN, so forwarding ends before the rules that limit it.
    if (!request.table && request.desired?.policy?.hasTraffic === false && !isGuess && !isDryRun) {
      const { bridge } = request.desired
      const { unused = [] } = hasContainersOn(bridge) ? {} : await classifyForwarding(bridge)
      for (const family of unused) releaseForwarding(family)
    }
    const isIdle = !request.table && request.desired && !forwardRules.hasWork(request.desired)
    if (isIdle && (isSwept || isGuess)) return 'as it was'
    if (!request.desired || isIdle) {
      const outcome = await remove(request)
      isSwept ||= !request.table
      return outcome
    }
    isSwept &&= request.table !== undefined
    writtenResources.add(request.resource)
    if (request.table) {
      const contents = validateBridgeName(request.table.contents(request.desired))
      return tableWriter.reconcile(request.table, contents, request)
    }
    if (!(await catchUp()) || request.isResync) forwardRules.forgetReading()
    if (request.isResync) managedTables.forget(kernelTableNames(name, forwardTable))
    return forwardRules.reconcile(validateBridgeName(request.desired))
  }
  const reconcile: Firewall['reconcile'] = async (request) => {
    try {
      if (!request.table && request.resource === 'survey') return await runSurvey(request.desired)
      const outcome = await apply(request).finally(schedulePrespawn)
      if (request.table) tables = { ...tables, [request.resource]: request.desired }
      if (outcome === 'removed') return { wasRemoved: true }
      const foreignRule = managedTables.foreignRuleIn(
        kernelTableNames(name, request.table ?? forwardTable),
      )
      return {
        restored: outcome === 'restored' ? [request.resource] : [],
        ...(foreignRule && { foreignRule }),
      }
    } catch (thrown) {
      const cause = thrown instanceof TableMissingError ? thrown.cause : thrown
      const isProgramMissing = cause instanceof ProgramError && cause.isProgramMissing
      const contents = () => {
        if (request.resource === 'opening')
          return forwardState && forwardTable.contents(forwardState)
        return request.desired ? request.table?.contents(request.desired) : undefined
      }
      return {
        error: await explainMissingModules(errorMessageOf(thrown), contents),
        isAbsent: thrown instanceof TableMissingError,
        isProgramMissing,
      }
    }
  }
  return {
    async reconcile(request) {
      const result = await reconcile(request)
      const set = request.resource === 'opening' ? forwardRules.dropPoliciesSet.splice(0) : []
      return set.length > 0 ? { ...result, dropPoliciesSet: set } : result
    },
    watch(callback) {
      changed = callback
    },
    lastWrittenTables: () => tables,
    async stop() {
      isStopped = true
      schedulePrespawn()
      tableWriter.stop()
      managedTables.stop()
      await stopListening()
    },
  }
}

function validateBridgeName<T extends { readonly bridge?: string }>(wanted: T): T {
  if (isInterfaceNameUsableInRules(wanted.bridge ?? '')) return wanted
  throw new ProgramError(`no rule can name the bridge ${JSON.stringify(wanted.bridge)}`)
}
