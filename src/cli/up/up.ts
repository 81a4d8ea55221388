/** Implements `starling up`, which takes a host from a new installation to working containers. */

import {
  doStrangersReachContainers,
  findFamiliesWithOpenForwarding,
} from '../../adapters/doctor/forwarding.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { warningsOfSwitches } from '../../config/config.ts'
import { extractOption } from '../../config/flags.ts'
import { setFounderMarker } from '../../config/founder-marker.ts'
import { parseInvitation } from '../../config/invitation.ts'
import { type SettingsSchema, settingsSchemaOf } from '../../config/schema.ts'
import type { RawSettingValues } from '../../config/source.ts'
import { formatPool } from '../../core/ip/pool.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import { toPrintable } from '../../core/text/printable.ts'
import type { StatusResponse } from '../../wire/proto/starling.ts'
import type { Host } from '../changes/area.ts'
import { openFirewallFlag } from '../changes/firewall.ts'
import { HostChanges, journalForSettings } from '../changes/host-changes.ts'
import type { Journal } from '../changes/journal.ts'
import { findRuntimes, setUpContainerRuntimes } from '../changes/runtimes.ts'
import { areSettingsInstalled, creationOfSettings } from '../changes/settings.ts'
import type { CliFeatures, Takeover } from '../feature.ts'
import { findService, shellOf } from '../find-service.ts'
import { askAgentToReloadClusterKey, writeClusterKeyFile } from '../key/key-file.ts'
import type { Service } from '../service.ts'
import { CommandError, exitCode, parseJsonFlag, printJson } from '../session.ts'
import { lockSettings } from '../settings-file.ts'
import { StepReporter } from '../step-reporter.ts'
import { serviceEnvironmentFile } from '../systemd.ts'
import {
  unrestrictedForwardingAdvice,
  unrestrictedForwardingWarning,
} from '../unrestricted-forwarding.ts'
import { doesInterfaceExist, guessHostAddresses, readPrefixesUsedByHost } from './host-networks.ts'
import { buildJoinInvitation, replaceDeadSeeds } from './invitation.ts'
import { commandToChangeSetting, planSettings, type UpCommandPlan } from './plan.ts'
import { readInvitation } from './read-invitation.ts'
import {
  fetchNodes,
  hasClusterWideEncryptionMismatch,
  hasDifferentClusterKey,
  isNetworkUp,
  isRunningWithPlannedSettings,
  pollStatusUntilNetworkIsUp,
  printNetworkStatus,
} from './running-agent.ts'
import { assertMayInstallTarball, installTarball, isRunningFromTarball } from './tarball.ts'

const commandFlags = ['--json', '--dry-run', '--join', '--join-file', '--timeout', openFirewallFlag]

const defaultTimeoutMs = 60_000
/** A firewall that is known to be in the way is the likely cause, and waiting longer would not change it. */
const timeoutMsBehindFirewall = 15_000

export async function upCommand(args: readonly string[], features: CliFeatures): Promise<number> {
  const steps = new StepReporter(args)
  const options = await readOptions(args, features)
  const { invitation, agentCommand, dockerDns = [], code } = await bringUp(options, steps)
  const shell = shellOf(options.service)
  const opensFirewall =
    args.includes(openFirewallFlag) && options.service?.canRunHostPrograms !== false
  const flag = opensFirewall ? ` ${openFirewallFlag}` : ''
  if (parseJsonFlag(args).json) {
    printJson({
      steps: steps.reported,
      /** The value for `--join` on other hosts, with the cluster key in it. Empty in a dry run. */
      invitation,
      /** The command that starts the agent. Empty unless the operator has to start it by hand. */
      agentCommand,
      /** Instructions for making Docker use the agent's resolver. Empty without Docker or `dns`. */
      dockerDns,
      /** The shell commands that the host's firewall still needs. */
      firewallCommands: steps.commands,
    })
    return code
  }
  if (dockerDns.length > 0) console.log(['', ...dockerDns.map(toPrintable)].join('\n'))
  if (invitation && shell.starling !== 'starling')
    console.log(`\nRun other commands like this: ${shell.starling} status`)
  if (agentCommand)
    console.log(
      `\nStart the agent, then run starling up again:\n\n    ${toPrintable(agentCommand)}`,
    )
  if (invitation && !options.invitation)
    console.log(
      `\nRun this on the other hosts. Keep it secret, because it holds the cluster's key:\n\n    ${shell.up} --join ${invitation}${flag}`,
    )
  return code
}

interface Options {
  readonly features: CliFeatures
  readonly service: Service | undefined
  readonly schema: SettingsSchema
  readonly args: readonly string[]
  readonly invitation: RawSettingValues | undefined
  /** Undefined without `--timeout`. */
  readonly timeoutMs: number | undefined
}

async function readOptions(args: readonly string[], features: CliFeatures): Promise<Options> {
  const schema = settingsSchemaOf(features)
  const { value: seconds, rest: others } = extractOption(args, '--timeout')
  if (seconds !== undefined && !/^[0-9]{1,4}$/.test(seconds))
    throw new CommandError('usage', '--timeout needs a whole number of seconds')
  const { text, rest } = await readInvitation(others)
  const invitation = text === undefined ? undefined : parseInvitation(schema, text)
  if (typeof invitation === 'string') throw new CommandError('usage', invitation)
  const timeoutMs = seconds === undefined ? undefined : Number(seconds) * 1_000
  const service = await findService(features, { installs: isRunningFromTarball() })
  return { features, service, schema, args: rest, invitation, timeoutMs }
}

async function bringUp(
  options: Options,
  steps: StepReporter,
): Promise<{ invitation: string; agentCommand: string; dockerDns?: string[]; code: number }> {
  const { service, features } = options
  const plan = planSettings({
    ...options,
    commandFlags,
    env: process.env,
    serviceEnv: service?.environment ?? {},
    usedPrefixes: await readPrefixesUsedByHost(),
  })
  const isFirstRun = plan.filesToCreate.size > 0
  const takeovers = service ? await planTakeovers(options.features) : []
  const link = plan.config.interface
  if (isFirstRun && link && !(await doesInterfaceExist(link)))
    throw new CommandError('usage', `this host has no interface ${link}: ip link lists them`)
  if (isRunningFromTarball()) await assertMayInstallTarball()
  const mayOpenFirewall = options.args.includes(openFirewallFlag)
  const host: Host = { loaded: plan, features, service, mayOpenFirewall, steps }
  // Without a service, this may be a user who only prepares settings, and cannot create the lock.
  using _lock = service && !steps.isDryRun ? await lockSettings(plan.config.socket) : undefined
  const changes = new HostChanges(host, journalForSettings(plan.config, { ...plan, service }))
  let isRunning = false
  await changes.transition({
    from: undefined,
    to: plan,
    async writeSettings() {
      if (isRunningFromTarball()) await installTarball(steps)
      if (!isFirstRun) await service?.upgrade?.(plan, steps)
      isRunning = await isRunningWithPlannedSettings(plan, service)
      for (const takeOver of takeovers) await takeOver({ isFirstRun }, steps)
      await writeSettings(plan, host, changes)
      await takeNewerKey(plan, host, changes.journal, { isRunning })
    },
    async startAgent() {
      if (plan.path) await changes.apply('settings', service?.findMissingLink?.(plan.path) ?? [])
      if (service && !steps.isDryRun) await setFounderMarker(plan.config.socket, plan.makesKey)
      await service?.start({ ...plan, isRunning }, steps)
      if (isRunning) steps.print('service', 'the agent is running')
      else if (!service)
        steps.print('service', 'not started: systemd does not run here, or lacks starling.service')
      return isRunning || service !== undefined
    },
  })
  const agentCommand = isRunning || service ? '' : `starling agent --config ${plan.path}`
  const setUpRuntimes = async () => {
    const runtimes = await findRuntimes(plan.config, features, 'planSetup')
    if (runtimes.length === 0)
      steps.print('runtimes', 'none found; run starling up again after you install one')
    return { runtimes, code: await setUpContainerRuntimes(runtimes, host, changes.journal) }
  }
  // All other steps would wait for an agent, or read from it.
  if (steps.isDryRun) return { invitation: '', agentCommand: '', ...(await setUpRuntimes()) }
  if (agentCommand)
    return {
      invitation: buildJoinInvitation(
        plan,
        await guessHostAddresses(plan.config),
        plan.config.seeds,
      ),
      agentCommand,
      code: exitCode.success,
    }
  // Wait until this host has reached its cluster before setting up the container runtimes. Until then, the host's
  // container subnet may still change.
  const status = await waitForWorkingNetwork(plan, options, steps)
  if (!plan.config.firewall?.allowFrom) await warnOfOpenHost(status, options.features, steps)
  const { nextHops, natAddress } = status
  const seeds = await replaceDeadSeeds(plan.config.seeds, await fetchNodes(plan.config.socket))
  const { runtimes, code } = await setUpRuntimes()
  const connected = runtimes.filter((each) => 'command' in each)
  return {
    // The invitation tells new hosts which addresses to dial. If this host is behind NAT, prefer the seeds (bootstrap
    // peers) to its own addresses, which are unreachable from outside its LAN.
    invitation: buildJoinInvitation(
      plan,
      [...(natAddress ? seeds : []), ...nextHops],
      seeds,
      status,
    ),
    agentCommand,
    dockerDns: connected.flatMap(({ runtime }) => runtime.manualInstructions?.(status) ?? []),
    code,
  }
}

async function planTakeovers(features: CliFeatures): Promise<Takeover[]> {
  const installers = await Promise.all(features.flatMap((each) => each.installer?.() ?? []))
  const takeovers = await Promise.all(installers.map((each) => each.planTakeover()))
  return takeovers.filter((each) => each !== undefined)
}

async function warnOfOpenHost(
  { claims, bridge, uplink }: StatusResponse,
  features: CliFeatures,
  steps: StepReporter,
): Promise<void> {
  const ownTables = listOwnNftTables(features)
  const subnets = claims.flatMap(({ prefix }) => parsePrefix(prefix) ?? [])
  if (await doStrangersReachContainers({ subnets, bridge, uplink }, ownTables))
    steps.print(
      'firewall',
      'any machine that routes to this host can reach its containers -> starling set allowFrom=none closes them',
    )
  const unrestricted = await findFamiliesWithOpenForwarding(ownTables)
  if (unrestricted.length > 0)
    steps.print(
      'firewall',
      `${unrestrictedForwardingWarning(unrestricted)} -> ${unrestrictedForwardingAdvice}`,
    )
}

async function takeNewerKey(
  { newerKey, config, path = '' }: UpCommandPlan,
  { service, steps }: Host,
  journal: Journal,
  { isRunning }: { readonly isRunning: boolean },
): Promise<void> {
  if (!newerKey) return
  const what = `the invitation's newer key to ${newerKey.file}`
  await steps.perform('key', ['write', what], async () => {
    const isInstalled = areSettingsInstalled(path, service)
    await writeClusterKeyFile({ path: newerKey.file, isInstalled }, newerKey, journal)
    if (isRunning) await askAgentToReloadClusterKey(config.socket)
  })
}

async function writeSettings(
  plan: UpCommandPlan,
  { service, steps }: Host,
  changes: HostChanges,
): Promise<void> {
  const { config, filesToCreate, path = serviceEnvironmentFile } = plan
  const creation = creationOfSettings(filesToCreate)
  if (filesToCreate.size === 0) steps.print('settings', `kept ${path}`)
  else
    await changes.apply('settings', [
      areSettingsInstalled(path, service) ? creation : { ...creation, entries: [] },
    ])
  for (const warning of [...plan.warnings, ...warningsOfSwitches(plan)])
    steps.print('warning', warning)
  const admission =
    config.operatorKeys.length > 0
      ? 'hosts need a certificate, or --join-token beside --join'
      : config.clusterKey
        ? 'hosts need the key'
        : 'there is no key, so anyone may join'
  steps.print('cluster', `pool ${config.pools.map(formatPool).join(' and ')}; ${admission}`)
  const state = (isOn: boolean | undefined) => (isOn ? 'on' : 'off')
  steps.print(
    'firewall',
    `masquerade is ${state(config.firewall?.masquerades)}, openForward is ${state(config.firewall?.opensForwarding)}`,
  )
  if (config.firewall?.allowFrom?.length === 0)
    steps.print('firewall', 'allowFrom is none, so other machines reach only published ports')
}

async function waitForWorkingNetwork(
  plan: UpCommandPlan,
  { timeoutMs, features, service }: Options,
  steps: StepReporter,
): Promise<StatusResponse> {
  const { starling, log } = shellOf(service)
  const needsFirewall = steps.commands.length > 0
  const waitMs = timeoutMs ?? (needsFirewall ? timeoutMsBehindFirewall : defaultTimeoutMs)
  const status = await pollStatusUntilNetworkIsUp(plan.config.socket, waitMs, {
    features,
    logCommand: log,
  })
  printNetworkStatus(status, steps)
  if (hasDifferentClusterKey(plan, status))
    steps.print(
      'warning',
      'the key file is newer than the agent: restart the agent before you invite a host',
    )
  if (isNetworkUp(status)) return status
  const first = needsFirewall
    ? 'run the firewall commands above'
    : `fix what ${starling} status names`
  const fix = `${first}, and run ${starling} up again`
  if (hasClusterWideEncryptionMismatch(status)) {
    if (status.encryption) throw new CommandError('not-up', `no other host encrypts: ${fix}`)
    const set = commandToChangeSetting(plan, starling, ['encrypt', 'required'])
    const steps = service
      ? `run: ${set} && ${starling} up`
      : `run this, restart the agent, and run starling up again: ${set}`
    throw new CommandError('not-up', `the cluster requires encryption, which is off here; ${steps}`)
  }
  throw new CommandError('not-up', `the network does not work after ${waitMs / 1_000} s: ${fix}`)
}
