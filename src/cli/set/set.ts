/** Implements `starling set`, which changes the settings file and restarts the agent. */

import { ApiError, withApiClient } from '../../api/client.ts'
import { stringifySetting, warningsOfSwitches } from '../../config/config.ts'
import type { SettingEdits } from '../../config/edit.ts'
import { settingsSchemaOf } from '../../config/schema.ts'
import { isSubnetOfPool } from '../../core/ip/pool.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { formatCountedNoun } from '../../core/text/format-list.ts'
import { summarizeStatus } from '../../messages/status/summary.ts'
import { CodedError, errorMessageOf } from '../../ports/errors.ts'
import type { StatusResponse } from '../../wire/proto/starling.ts'
import type { Host } from '../changes/area.ts'
import { HostChanges, journalForSettings } from '../changes/host-changes.ts'
import { findRuntimes, setUpContainerRuntimes } from '../changes/runtimes.ts'
import { rewriteFile } from '../changes/settings.ts'
import { shellOf } from '../find-service.ts'
import type { Service } from '../service.ts'
import { CommandError, type CommonOptions, exitCode, fetchStatus, printJson } from '../session.ts'
import { findSettingsFile, lockSettings, type SettingsFile } from '../settings-file.ts'
import { StepReporter } from '../step-reporter.ts'
import {
  isNetworkUp,
  listDifferingKeys,
  pollStatusUntilNetworkIsUp,
  printNetworkStatus,
  waitUntilAgentAnswers,
} from '../up/running-agent.ts'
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
  using _lock = steps.isDryRun ? undefined : await lockSettings(options.socket)
  const { code, needsRestart } = await applyEditsAndRestart(edits, options, steps)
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
  const { features } = options
  const service = (await file.service?.isActiveOrEnabled()) ? file.service : undefined
  const host: Host = {
    loaded: plan,
    features,
    service,
    mayOpenFirewall: options.openFirewall === true,
    steps,
  }
  const changes = new HostChanges(host, journalForSettings(plan.config, { ...file, service }))
  const former = loadFormerSettings(file)
  // A file that neither a service nor an agent reads may be meant for another host.
  const isFileInUse = file.service !== undefined || file.runningAgentSettings !== undefined
  const isCurrent = plan.newContents === undefined && agentUsesEditedValues(file, plan, edits)
  const isLeftToOperator = !isCurrent && !service
  const polling = { features, logCommand: shellOf(service).log, hasFailed: service?.hasFailed }
  const { socket } = plan.config
  const timeoutMs = options.timeout * 1_000
  const orRollBack = async (thrown: unknown): Promise<never> => {
    if (!(thrown instanceof CodedError) || !service || plan.newContents === undefined) throw thrown
    throw await rollBackSettings({ file, plan, service, former, changes })
  }
  let status = undefined as StatusResponse | undefined
  await changes.transition({
    from: former,
    to: plan,
    leavesKernelAlone: !isFileInUse,
    writeSettings: () => writeSettings({ file, plan, changes }, edits, steps),
    async startAgent() {
      if (isCurrent) {
        steps.print('service', 'the agent already runs with these settings')
        // Without a restart, the agent may lack what somebody has written into the file by hand.
        return listDifferingKeys(plan, file.runningAgentSettings ?? []).length === 0
      }
      if (!service) {
        const fix = file.runningAgentSettings
          ? 'restart the agent, then run this command again'
          : 'no agent runs; the next start takes the settings'
        steps.print('service', fix)
        return isFileInUse && !file.runningAgentSettings
      }
      await steps
        .perform('service', service.restartAction, async () => {
          await service.restart()
          await waitUntilAgentAnswers(socket, timeoutMs, polling)
        })
        .catch(orRollBack)
      return true
    },
    async awaitNetwork() {
      if (steps.isDryRun || isLeftToOperator) return
      status = await pollStatusUntilNetworkIsUp(socket, timeoutMs, polling).catch(orRollBack)
    },
  })
  if (isLeftToOperator)
    return { code: exitCode.success, needsRestart: file.runningAgentSettings !== undefined }
  if (status) printNetworkStatus(status, steps)
  const runtimes = await findRuntimes(plan.config, features, 'planUpdate')
  const code = await setUpContainerRuntimes(runtimes, host, changes.journal)
  if (status && !isNetworkUp(status))
    throw new CommandError(
      'not-up',
      `the agent runs with the new settings, but its network does not work (${summarizeStatus(status).text}): fix what starling status names, or set the former values`,
    )
  return { code, needsRestart: false }
}

async function writeSettings(
  { file: { path }, plan, changes }: Pick<Rollback, 'file' | 'plan' | 'changes'>,
  edits: SettingEdits,
  steps: StepReporter,
): Promise<void> {
  const { newContents: contents } = plan
  const values = [...edits].map(([key, all]) => assignmentText(plan, key, all)).join(', ')
  if (contents === undefined) steps.print('settings', `kept ${path}, which already has ${values}`)
  else
    await steps.perform('settings', ['write', `${values} to ${path}`], () =>
      rewriteFile(changes.journal, { path, contents }),
    )
  for (const warning of [...plan.warnings, ...warningsOfSwitches(plan, [...edits.keys()])])
    steps.print('warning', warning)
}

/** Undefined if the file is invalid, and the edits repair it. */
function loadFormerSettings(file: SettingsFile): Host['loaded'] | undefined {
  try {
    return file.load()
  } catch (thrown) {
    if (thrown instanceof CommandError) return undefined
    throw thrown
  }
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

interface Rollback {
  readonly file: SettingsFile
  readonly plan: SettingsChangePlan
  readonly service: Service
  readonly former: Host['loaded'] | undefined
  readonly changes: HostChanges
}

/** Returns the host to its former settings, and restarts the agent. Returns an error that describes the rollback. */
async function rollBackSettings({
  file: { path },
  plan,
  service,
  former,
  changes,
}: Rollback): Promise<CommandError> {
  const cause = await service.readLastError()
  await rewriteFile(changes.journal, { path, contents: plan.currentContents })
  let hasRecovered = false
  const startAgent = async () => {
    const hasFailed = await service.restart().then(service.hasFailed, () => true)
    hasRecovered = !hasFailed
    return true
  }
  // The error below says how the rollback has ended.
  await (former ? changes.transition({ from: plan, to: former, startAgent }) : startAgent()).catch(
    (thrown) => changes.journal.warn(errorMessageOf(thrown)),
  )
  const outcome = hasRecovered ? 'and the agent runs again' : 'but the agent fails with that too'
  return new CommandError(
    'service-failed',
    `the agent did not come back${cause && ` (${cause})`}, so ${path} was restored, ${outcome}: see ${service.shell.log}`,
  )
}
