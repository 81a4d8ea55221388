/**
 * Implements `starling down`, which undoes the journal. Each step first checks whether it is still needed, so the
 * command is safe to repeat.
 */

import { dirname } from 'node:path'
import { findFamiliesWithOpenForwarding } from '../../adapters/doctor/forwarding.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { removeRunFiles } from '../../adapters/host/run-files.ts'
import { settingsSchemaOf } from '../../config/schema.ts'
import { isStarlingBridgeName, tunnelDeviceName } from '../../core/text/device-names.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import { toPrintable } from '../../core/text/printable.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import {
  assertForwardingCanEnd,
  findSwitches,
  hasLink,
  listLinks,
  planRulesRemoval,
} from '../changes/agent-traces.ts'
import type { Host } from '../changes/area.ts'
import { type AreaName, areaNames } from '../changes/entry.ts'
import { HostChanges, journalOf } from '../changes/host-changes.ts'
import { type CliFeatures, loadContainerRuntimes } from '../feature.ts'
import { findService } from '../find-service.ts'
import type { RuntimeCleanupPlan } from '../runtime.ts'
import { defaultSettingsPath } from '../service.ts'
import { CommandError, type CommonOptions, exitCode, parseJsonFlag, printJson } from '../session.ts'
import { lockSettings } from '../settings-file.ts'
import { StepReporter } from '../step-reporter.ts'
import { unrestrictedForwardingWarning } from '../unrestricted-forwarding.ts'
import { installDirectory, isTarballInstalled } from '../up/tarball.ts'
import { findInstallation, type Installation } from './installation.ts'
import { adviseInsteadOfLeaving, leaveCluster, withAgentRunning } from './leave-cluster.ts'
import { findUndos, formatCompleteJournal, type Teardown } from './teardown.ts'

const commandFlags = ['--json', '--dry-run', '--delete-settings', '--rules-only', '--print-journal']

export async function downCommand(args: readonly string[], features: CliFeatures): Promise<number> {
  const printsJournal = args.includes('--print-journal')
  const steps = new StepReporter(printsJournal ? ['--dry-run', '--json'] : args)
  if (process.getuid?.() !== 0)
    throw new CommandError('not-removed', 'only root can take this host down: use sudo')
  const isRulesOnly = args.includes('--rules-only')
  if (isRulesOnly && args.includes('--delete-settings'))
    throw new CommandError('usage', '--rules-only keeps the settings: leave out --delete-settings')
  const installation = await findInstallation(
    settingsSchemaOf(features),
    args.filter((arg) => !commandFlags.includes(arg)),
    commandFlags,
    await findService(features),
    printsJournal
      ? (problem) => steps.print('warning', `ignored the settings: ${problem}`)
      : undefined,
  )
  const { service } = installation
  const host: Host = { loaded: installation, features, service, mayOpenFirewall: false, steps }
  const teardown = { installation, host, changes: new HostChanges(host, journalOf(installation)) }
  if (printsJournal) {
    process.stdout.write(await formatCompleteJournal(teardown))
    return exitCode.success
  }
  using _lock =
    service && !steps.isDryRun ? await lockSettings(installation.config.socket) : undefined
  if (isRulesOnly) await removeOnlyRules(teardown)
  else {
    await takeDown(teardown)
    // A second attempt needs the settings and the identity.
    if (args.includes('--delete-settings') && !teardown.changes.journal.hasFailed)
      await undoAreas(teardown, [], ['settings'])
    else if (args.includes('--delete-settings'))
      steps.print('settings', 'kept all, for the next attempt')
    else if (installation.path)
      steps.print(
        'settings',
        `kept ${installation.path}; --delete-settings removes it and the keys`,
      )
    if (steps.reported.length === 0)
      steps.print('cluster', 'this host is not in a cluster; nothing to remove')
    if (isTarballInstalled())
      steps.print('service', `kept the program; ${installDirectory}/bin/uninstall removes it`)
  }
  assertComplete(teardown, parseJsonFlag(args))
  if (parseJsonFlag(args).json) printJson({ steps: steps.reported })
  return exitCode.success
}

async function removeOnlyRules({
  installation: { status, config },
  host,
  changes,
}: Teardown): Promise<void> {
  const { steps } = host
  if (status)
    throw new CommandError(
      'already-running',
      'nothing was changed, because the agent would restore its rules: stop it first',
    )
  await assertForwardingCanEnd(config)
  const rules = await planRulesRemoval(host, config.protocol, 'until-next-start')
  const tunnel = { kind: 'link', name: tunnelDeviceName(config.protocol) } as const
  await changes.undo([...(await findSwitches(host)), tunnel, ...(rules ? [rules] : [])])
  if (steps.reported.length === 0) steps.print('firewall', 'starling has no rules on this host')
  else
    steps.print(
      'warning',
      'without its rules, starling enforces neither isolation, encryption nor allowFrom',
    )
}

async function takeDown(teardown: Teardown): Promise<void> {
  const { installation, host, changes } = teardown
  const { features, steps } = host
  const findUnusedLeftovers = async () => {
    const found: RuntimeCleanupPlan[] = []
    for (const runtime of await loadContainerRuntimes(features))
      found.push(await runtime.findLeftovers(installation))
    await assertNetworkNotInUse(installation, found)
    return found
  }
  const leftovers = await findUnusedLeftovers()
  await assertForwardingCanEnd(installation.config)
  await withAgentRunning(installation, steps, async () => {
    await undoAreas(teardown, leftovers, ['networks'])
    // A network may have stayed because a container has just started on it.
    if (changes.journal.hasFailed) await findUnusedLeftovers()
    await leaveCluster(installation, steps).catch(async (thrown) => {
      if (thrown instanceof CommandError && thrown.code === 'leases-live') throw thrown
      const advice = await adviseInsteadOfLeaving(installation.config)
      changes.journal.warn(`cannot leave the cluster (${errorMessageOf(thrown)})`)
      if (advice) steps.print('warning', advice)
    })
  })
  const rest = areaNames.filter((name) => name !== 'networks' && name !== 'settings')
  await undoAreas(teardown, leftovers, rest)
  for (const { runFiles } of steps.isDryRun ? [] : features)
    if (runFiles) removeRunFiles(runFiles(installation.config))
  const { bridge } = installation.config
  if (!isStarlingBridgeName(bridge) && (await hasLink(bridge)))
    steps.print('links', `kept ${bridge}; if only starling used it, run ip link delete ${bridge}`)
  // Docker and another agent keep forwarding on.
  const unrestrictedFamilies =
    steps.reported.length > 0 && !steps.isDryRun
      ? await findFamiliesWithOpenForwarding(listOwnNftTables(features))
      : []
  if (unrestrictedFamilies.length > 0)
    steps.print(
      'firewall',
      `${unrestrictedForwardingWarning(unrestrictedFamilies)} until its next boot`,
    )
}

async function undoAreas(
  teardown: Teardown,
  leftovers: readonly RuntimeCleanupPlan[],
  names: readonly AreaName[],
): Promise<void> {
  for (const name of names) await teardown.changes.undo(await findUndos(teardown, leftovers, name))
}

function assertComplete(
  { changes: { journal }, host }: Teardown,
  { json }: Pick<CommonOptions, 'json'>,
): void {
  // The JSON of a failure has no steps.
  if (json && (journal.hasFailed || journal.hasDamage))
    for (const { subject, text } of host.steps.reported)
      if (subject === 'warning') console.error(`starling: ${toPrintable(text)}`)
  if (journal.writeFailure)
    throw new CommandError(
      'not-removed',
      `the journal still lists changes that have been undone: ${journal.writeFailure}, and run the command again`,
    )
  if (journal.hasFailed || journal.hasDamage)
    throw new CommandError(
      'not-removed',
      `not everything was undone: fix what the warnings name, or delete its line from the journal in ${dirname(defaultSettingsPath)}, and run the command again`,
    )
}

async function assertNetworkNotInUse(
  { config, status }: Installation,
  leftovers: readonly RuntimeCleanupPlan[],
): Promise<void> {
  const users = leftovers.flatMap((each) => each.attachedContainers ?? []).sort()
  const inUse = (text: string) => new CommandError('in-use', `nothing was changed, because ${text}`)
  if (users.length > 0)
    throw inUse(`containers use starling's network: remove ${formatShortList(users)} first`)
  // A bridge of the operator may have interfaces that are not containers'.
  const isOwnBridge = isStarlingBridgeName(config.bridge)
  const links = isOwnBridge ? await listLinks() : []
  const ports = links.flatMap(({ ifname, master }) => (master === config.bridge ? ifname : []))
  if (ports.length > 0)
    throw inUse(
      `${config.bridge} still has ${formatShortList(ports)}: stop those containers first (starling ip list)`,
    )
  if (!isOwnBridge && status?.subnets.some(({ used }) => used > 0))
    throw inUse('containers have addresses: stop them, or release those (starling ip list)')
  for (const { obstacle } of leftovers) if (obstacle) throw inUse(obstacle)
}
