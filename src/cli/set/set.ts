/** Implements `starling set`, which changes the settings file and restarts the agent. */

import { ApiError, withApiClient } from '../../api/client.ts'
import { stringifySetting, warningsOfSwitches } from '../../config/config.ts'
import type { SettingEdits } from '../../config/edit.ts'
import { settingsSchemaOf } from '../../config/schema.ts'
import { isSubnetOfPool } from '../../core/ip/pool.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { formatCountedNoun } from '../../core/text/format-list.ts'
import { summarizeStatus } from '../../messages/status/summary.ts'
import { CodedError } from '../../ports/errors.ts'
import type { StatusResponse } from '../../wire/proto/starling.ts'
import { loadContainerRuntimes } from '../feature.ts'
import { shellOf } from '../find-service.ts'
import { adviseOnFirewall } from '../firewall/advice.ts'
import { prepareKernel, restoreKernel, restoreKernelUnlessNeeded } from '../kernel-setup.ts'
import type { Service } from '../service.ts'
import { CommandError, type CommonOptions, exitCode, fetchStatus, printJson } from '../session.ts'
import {
  findSettingsFile,
  replaceFileKeepingPermissions,
  type SettingsFile,
  withSettingsLock,
} from '../settings-file.ts'
import { StepReporter } from '../step-reporter.ts'
import { isNetworkUp, pollStatusUntilNetworkIsUp, printNetworkStatus } from '../up/running-agent.ts'
import { type DetectedRuntime, setUpContainerRuntimes } from '../up/runtimes.ts'
import { parseSettingEdits, planSettingEdits, type SettingsChangePlan } from './plan.ts'

export interface SetCommandOptions extends CommonOptions {
  readonly unset?: readonly string[]
  readonly dryRun?: true
  readonly openFirewall?: true
  /** How long to wait for the restarted agent, in seconds. */
  readonly timeout: number
}

export async function changeSettings(
  assignments: readonly string[],
  options: SetCommandOptions,
): Promise<number> {
  const steps = StepReporter.fromOptions(options)
  const edits = parseSettingEdits(settingsSchemaOf(options.features), {
    assignments,
    unset: options.unset ?? [],
  })
  const run = () => applyEditsAndRestart(edits, options, steps)
  const { code, needsRestart } = await (steps.isDryRun
    ? run()
    : withSettingsLock(options.socket, run))
  if (options.json)
    printJson({
      steps: steps.reported,
      /** True if no service runs the agent, so you must restart it yourself. */
      needsRestart,
      /** The shell commands that the host's firewall still needs. */
      firewallCommands: steps.commands,
    })
  return code
}

async function applyEditsAndRestart(
  edits: SettingEdits,
  options: SetCommandOptions,
  steps: StepReporter,
): Promise<{ code: number; needsRestart: boolean }> {
  const file = await findSettingsFile(options, [...edits.keys()][0] ?? '')
  const plan = await planSettingEdits(file, edits)
  await assertPoolsCoverUsedSubnets(plan, options.socket)
  const host = { service: file.service, loaded: plan, features: options.features }
  // A file that neither a service nor an agent reads may be meant for another host.
  const isFileInUse = file.service !== undefined || file.runningAgentSettings !== undefined
  const hasChangedKernel = isFileInUse && (await prepareKernel(host, steps))
  const { newContents } = plan
  const values = [...edits].map(([key, all]) => assignmentText(plan, key, all)).join(', ')
  if (newContents === undefined)
    steps.print('settings', `kept ${file.path}, which already has ${values}`)
  else
    await steps.perform('settings', ['write', `${values} to ${file.path}`], () =>
      replaceFileKeepingPermissions(file.path, newContents),
    )
  for (const warning of [...plan.warnings, ...warningsOfSwitches(plan, [...edits.keys()])])
    steps.print('warning', warning)
  await adviseOnFirewall({ ...host, mayOpen: options.openFirewall === true }, steps)

  const service = (await file.service?.isActiveOrEnabled()) ? file.service : undefined
  const isCurrent = newContents === undefined && agentUsesEditedValues(file, plan, edits)
  if (!isCurrent && !service) {
    const fix = file.runningAgentSettings
      ? 'restart the agent, then run this command again'
      : 'no agent runs; the next start takes the settings'
    steps.print('service', fix)
    if (isFileInUse && !file.runningAgentSettings) await restoreKernelUnlessNeeded(host, steps)
    return { code: exitCode.success, needsRestart: file.runningAgentSettings !== undefined }
  }
  const wait = () =>
    pollStatusUntilNetworkIsUp(plan.config.socket, options.timeout * 1_000, {
      features: options.features,
      logCommand: shellOf(service).log,
      hasFailed: service?.hasFailed,
    })
  let status: StatusResponse | undefined
  try {
    if (isCurrent) steps.print('service', 'the agent already runs with these settings')
    else if (service) await steps.perform('service', service.restartAction, service.restart)
    if (!steps.isDryRun) status = await wait()
  } catch (thrown) {
    if (!(thrown instanceof CodedError) || !service || newContents === undefined) throw thrown
    const failure = await rollBackSettings(file, plan, service)
    if (hasChangedKernel) await restoreKernel({ config: plan.config, service }, steps)
    throw failure
  }
  await restoreKernelUnlessNeeded(host, steps)
  if (status) printNetworkStatus(status, steps)
  const code = await setUpContainerRuntimes(await findOutdatedRuntimes(plan, options), plan, steps)
  if (status && !isNetworkUp(status))
    throw new CommandError(
      'not-up',
      `the agent runs with the new settings, but its network does not work (${summarizeStatus(status).text}): fix what starling status names, or set the former values`,
    )
  return { code, needsRestart: false }
}

function assignmentText(
  { schema }: SettingsChangePlan,
  key: string,
  values: readonly string[] | undefined,
): string {
  if (values === undefined) return `${key} (unset)`
  return schema.fieldOf(key).secret ? key : `${key}=${values.join()}`
}

/**
 * True if the running agent already uses the edited values. Checking the settings file is not enough: an earlier
 * `starling set` may have written the file, but been interrupted before it restarted the agent.
 */
function agentUsesEditedValues(
  { runningAgentSettings }: SettingsFile,
  { settings }: SettingsChangePlan,
  edits: SettingEdits,
): boolean {
  return settings
    .filter(({ key }) => edits.has(key) || key === 'staged')
    .map(stringifySetting)
    .every(
      ({ key, values }) =>
        runningAgentSettings?.find((each) => each.key === key)?.values.join() === values.join(),
    )
}

/**
 * Throws if the new pools exclude a subnet that is in use. The agent would start, but the containers in that subnet
 * would lose connectivity.
 */
async function assertPoolsCoverUsedSubnets(
  { config }: SettingsChangePlan,
  socket: string,
): Promise<void> {
  const status = await withApiClient(socket, fetchStatus)
  if (status instanceof ApiError) return
  for (const { prefix: text, used } of status.subnets) {
    const prefix = parsePrefix(text)
    if (used === 0 || !prefix || config.pools.some((pool) => isSubnetOfPool(pool, prefix))) continue
    throw new CommandError(
      'leases-live',
      `nothing was changed, because this host would lose ${text}, and with it ${formatCountedNoun(used, 'address', 'addresses')} in use: see "Change the pool" in docs/guides/pool.md`,
    )
  }
}

/** Restores the previous settings file and restarts the agent. Returns an error that describes the rollback. */
async function rollBackSettings(
  { path }: SettingsFile,
  { currentContents }: SettingsChangePlan,
  service: Service,
): Promise<CommandError> {
  const cause = await service.readLastError()
  await replaceFileKeepingPermissions(path, currentContents)
  const hasRecovered = await service.restart().then(
    async () => !(await service.hasFailed()),
    () => false,
  )
  const outcome = hasRecovered ? 'and the agent runs again' : 'but the agent fails with that too'
  return new CommandError(
    'service-failed',
    `the agent did not come back${cause && ` (${cause})`}, so ${path} was restored, ${outcome}: see ${service.shell.log}`,
  )
}

async function findOutdatedRuntimes(
  { config }: SettingsChangePlan,
  { features }: CommonOptions,
): Promise<DetectedRuntime[]> {
  const found: DetectedRuntime[] = []
  for (const runtime of config.bridge === '' ? [] : await loadContainerRuntimes(features)) {
    const updatePlan = await runtime.planUpdate?.(config)
    if (updatePlan) found.push({ ...updatePlan, runtime })
  }
  return found
}
