/**
 * Implements `starling down`, which undoes `starling up`. Each step first checks whether it is still needed, so the
 * command is safe to repeat.
 */

import { findFamiliesWithOpenForwarding } from '../../adapters/doctor/forwarding.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { settingsSchemaOf } from '../../config/schema.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import { type CliFeatures, loadContainerRuntimes } from '../feature.ts'
import { findService } from '../find-service.ts'
import { closeOpenedFirewallRules } from '../firewall/opened-rules.ts'
import { restoreKernel } from '../kernel-setup.ts'
import type { RuntimeCleanupPlan } from '../runtime.ts'
import { CommandError, exitCode, parseJsonFlag, printJson } from '../session.ts'
import { StepReporter } from '../step-reporter.ts'
import { unrestrictedForwardingWarning } from '../unrestricted-forwarding.ts'
import { installDirectory, isTarballInstalled } from '../up/tarball.ts'
import { findInstallation, type Installation, removeSettings } from './installation.ts'
import {
  listInterfacesOnOwnBridge,
  removeKernelState,
  removeRulesAndTunnel,
  usesStarlingBridge,
} from './kernel.ts'
import { leaveCluster, withAgentRunning } from './leave-cluster.ts'

const commandFlags = ['--json', '--dry-run', '--delete-settings', '--rules-only']

export async function downCommand(args: readonly string[], features: CliFeatures): Promise<number> {
  const steps = new StepReporter(args)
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
  )
  if (isRulesOnly) await removeOnlyRules(installation, features, steps)
  else {
    await takeDown(installation, features, steps)
    if (args.includes('--delete-settings')) await removeSettings(installation, steps)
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
  if (parseJsonFlag(args).json) printJson({ steps: steps.reported })
  return exitCode.success
}

async function removeOnlyRules(
  { config, status }: Installation,
  features: CliFeatures,
  steps: StepReporter,
): Promise<void> {
  if (status)
    throw new CommandError(
      'already-running',
      'nothing was changed, because the agent would restore its rules: stop it first',
    )
  await removeRulesAndTunnel(config, listOwnNftTables(features), steps)
  if (steps.reported.length === 0) steps.print('firewall', 'starling has no rules on this host')
  else
    steps.print(
      'warning',
      'without its rules, starling enforces neither isolation, encryption nor allowFrom',
    )
}

async function takeDown(
  installation: Installation,
  features: CliFeatures,
  steps: StepReporter,
): Promise<void> {
  const leftovers: RuntimeCleanupPlan[] = []
  for (const runtime of await loadContainerRuntimes(features))
    leftovers.push(await runtime.findLeftovers(installation))
  await assertNetworkNotInUse(installation, leftovers)
  await withAgentRunning(installation, steps, async () => {
    for (const each of leftovers) await each.removeBeforeLeave?.(steps)
    await leaveCluster(installation, steps)
  })
  await installation.service?.disable(steps)
  for (const each of leftovers) await each.removeAfterAgentExit?.(steps)
  await removeKernelState(installation.config, listOwnNftTables(features), steps)
  await restoreKernel(installation, steps)
  await closeOpenedFirewallRules(installation.config, steps)
  // Warn if IP forwarding is still on and no firewall restricts it. On a host without Docker, `starling down` leaves
  // forwarding on, because another program may rely on it.
  const unrestrictedFamilies =
    steps.reported.length > 0
      ? await findFamiliesWithOpenForwarding(listOwnNftTables(features))
      : []
  if (unrestrictedFamilies.length > 0)
    steps.print(
      'firewall',
      `${unrestrictedForwardingWarning(unrestrictedFamilies)} until its next boot`,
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
  const ports = await listInterfacesOnOwnBridge(config)
  if (ports.length > 0)
    throw inUse(
      `${config.bridge} still has ${formatShortList(ports)}: stop those containers first (starling ip list)`,
    )
  if (!usesStarlingBridge(config) && status?.subnets.some(({ used }) => used > 0))
    throw inUse('containers have addresses: stop them, or release those (starling ip list)')
  for (const { obstacle } of leftovers) if (obstacle) throw inUse(obstacle)
}
