/** Reads, starts and stops starling's systemd service. */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { parseEnv, promisify } from 'node:util'
import { readFileAsHostFact, readProgramOutput } from '../adapters/doctor/fact.ts'
import { isServiceStartedAtBoot } from '../adapters/doctor/next-boot.ts'
import { listLegacyIptablesTables } from '../adapters/firewall/iptables-variants.ts'
import { createNewFileAtomically, draftPathOf } from '../adapters/host/atomic-file.ts'
import { isFileAsWritten } from '../adapters/host/own-files.ts'
import type { Environment } from '../config/environment.ts'
import { configFileEnvVarName } from '../config/names.ts'
import { errorMessageOf } from '../ports/errors.ts'
import {
  type Change,
  type Entry,
  entriesForNewDirectories,
  fileEntry,
  isEntry,
} from './changes/entry.ts'
import { replaceFileKeepingPermissions } from './replace-file.ts'
import { lastErrorIn, type OperatorCommands, type Service } from './service.ts'
import { CommandError, wrapWriteErrors } from './session.ts'

export const serviceEnvironmentFile = '/etc/default/starling'

const startCommand = ['systemctl', 'enable', '--now', 'starling'] as const
const restartCommand = ['systemctl', 'restart', 'starling'] as const

export const commandsOnHost: OperatorCommands = {
  up: 'starling up',
  starling: 'starling',
  restart: restartCommand.join(' '),
  log: 'journalctl -u starling',
}

/**
 * Returns undefined if systemd is not running or the unit is missing. With `installs`, a missing unit is accepted,
 * because the caller is about to install it.
 */
export async function findSystemdService({ installs = false } = {}): Promise<Service | undefined> {
  const environment = await readEnvironment({ installs })
  if (!environment) return undefined
  return {
    environment,
    environmentFile: serviceEnvironmentFile,
    shell: commandsOnHost,
    canRunHostPrograms: true,
    restartAction: ['run', commandsOnHost.restart],
    findMissingLink: (path) => (environment[configFileEnvVarName] ? [] : [linkToSettings(path)]),
    findMissing: async () => [
      ...((await usesLegacyIptables()) && !existsSync(dropInPath) ? [creationOfDropIn()] : []),
      // Otherwise the start of the agent brings the socket.
      ...((await isActive('starling')) && (await isActive(resolverSocket)) === false
        ? [resolverStart]
        : []),
    ],
    findMade: async () => [
      ...((await isActiveOrEnabled()) ? [disabling] : []),
      ...((await isActive(resolverSocket)) ? [resolverStop] : []),
      // The text says that starling has written it.
      ...(isFileAsWritten(dropIn) ? [{ ...dropIn, subject: 'service' }, dropInDirectory] : []),
    ],
    async selectUnwanted(made) {
      const dropIns = made.filter(isEntry)
      return dropIns.length > 0 && (await usesLegacyIptables()) ? [] : dropIns
    },
    async start({ isRunning }, steps) {
      if (!isRunning || (!isServiceStartedAtBoot() && (await isActiveOrEnabled())))
        await steps.perform('service', ['run', startCommand.join(' ')], () =>
          runServiceCommand(startCommand, 'start'),
        )
    },
    restart: () => runServiceCommand(restartCommand, 'restart'),
    stop: () => runServiceCommand(['systemctl', 'stop', 'starling'], 'stop'),
    isActiveOrEnabled,
    hasFailed,
    readLastError,
  }
}

function linkToSettings(settingsPath: string): Change {
  const path = serviceEnvironmentFile
  const text = `${configFileEnvVarName}=${settingsPath}`
  const addition = Buffer.from(`\n${text}\n`)
  return {
    subject: 'service',
    action: ['add', `${configFileEnvVarName} to ${path}`],
    entries: [{ kind: 'line', path, text }],
    // An append could stop in the middle of the line.
    run: async () =>
      existsSync(path)
        ? replaceFileKeepingPermissions(path, Buffer.concat([await readFile(path), addition]))
        : wrapWriteErrors(path, () =>
            createNewFileAtomically(path, addition, 0o644, draftPathOf(path)),
          ),
  }
}

const disabling: Change = {
  subject: 'service',
  action: ['disable', 'starling.service'],
  run: () => runServiceCommand(['systemctl', 'disable', '--now', 'starling'], 'stop'),
}

const resolverSocket = 'starling-resolver.socket'

const resolverStart: Change = {
  subject: 'service',
  action: ['start', resolverSocket],
  run: () => runServiceCommand(['systemctl', 'start', resolverSocket], 'start'),
}

/** The resolver's service ends with its socket. */
const resolverStop: Change = {
  subject: 'service',
  action: ['stop', resolverSocket],
  run: () => runServiceCommand(['systemctl', 'stop', resolverSocket], 'stop'),
}

const dropInPath = '/etc/systemd/system/starling.service.d/iptables-legacy.conf'

const dropInText = `# Written by starling up. iptables-legacy needs a raw socket, and the lock that it shares with other programs.
[Service]
CapabilityBoundingSet=CAP_NET_RAW
ExecStartPre=+/bin/touch /run/xtables.lock
ReadWritePaths=-/run/xtables.lock
`

const dropIn = fileEntry(dropInPath, dropInText)

const dropInDirectory: Entry = { kind: 'directory', path: dirname(dropInPath), subject: 'service' }

const creationOfDropIn = (): Change => ({
  subject: 'service',
  action: ['write', dropInPath],
  entries: [dropIn, ...entriesForNewDirectories(dirname(dropInPath))],
  async run() {
    await wrapWriteErrors(dropInPath, async () => {
      await mkdir(dirname(dropInPath), { recursive: true })
      await createNewFileAtomically(dropInPath, dropInText, 0o644, draftPathOf(dropInPath))
    })
    await reloadSystemdAndRestartService()
  },
})

async function usesLegacyIptables(): Promise<boolean> {
  const version = await readProgramOutput('iptables', '--version')
  return (
    (version.isKnown && !version.value.includes('nf_tables')) ||
    (await listLegacyIptablesTables()) !== ''
  )
}

async function readEnvironment({
  installs,
}: {
  readonly installs: boolean
}): Promise<Environment | undefined> {
  if (!hasSystemd()) return undefined
  const shown = await showUnit('--property=LoadState,Environment')
  if (!shown.isKnown || (!installs && /^LoadState=not-found$/m.test(shown.value))) return undefined
  const text = await readFileAsHostFact(serviceEnvironmentFile)
  if (!text.isKnown) throw new CommandError('unreadable', `${text.why}: run it as root`)
  // Include the variables that were added to the unit with `systemctl edit`. Those in /etc/default/starling override
  // them.
  const unitVariables = shown.value.match(/(?<=")STARLING_[^"]*|STARLING_\S*/g) ?? []
  return parseEnv([...unitVariables, text.value ?? ''].join('\n'))
}

const hasSystemd = (): boolean => existsSync('/run/systemd/system')

const showUnit = (...options: readonly string[]) =>
  readProgramOutput('systemctl', 'show', ...options, 'starling')

/** Undefined if the unit is not installed, or its state cannot be read. */
async function isActive(unit: string): Promise<boolean | undefined> {
  const shown = await readProgramOutput(
    'systemctl',
    'show',
    '--property=LoadState,ActiveState',
    unit,
  )
  if (!shown.isKnown || !shown.value.includes('LoadState=loaded')) return undefined
  return shown.value.includes('ActiveState=active')
}

/** Returns the path of the service's unit file, or undefined if it is not installed. */
export async function findUnitFilePath(): Promise<string | undefined> {
  const shown = await showUnit('--value', '--property=FragmentPath')
  return (shown.isKnown && shown.value.trim()) || undefined
}

export const reloadSystemd = async (): Promise<void> =>
  hasSystemd() ? runServiceCommand(['systemctl', 'daemon-reload'], 'load') : undefined

/** Reloads systemd's units, and restarts the resolver and the agent if they are running. */
export async function reloadSystemdAndRestartService(): Promise<void> {
  if (!hasSystemd()) return
  await reloadSystemd()
  await runServiceCommand(['systemctl', 'try-restart', 'starling-resolver', 'starling'], 'restart')
}

async function hasFailed(): Promise<boolean> {
  const shown = await showUnit('--property=ActiveState,SubState,NRestarts')
  return shown.isKnown && /=(failed|inactive|auto-restart)|NRestarts=[1-9]/.test(shown.value)
}

async function readLastError(): Promise<string> {
  const since = `--since=@${Math.floor(performance.timeOrigin / 1_000)}`
  const shown = await readProgramOutput('journalctl', '--unit=starling', since, '--output=cat')
  return shown.isKnown ? lastErrorIn(shown.value) : ''
}

/** Also true if the service's state cannot be read. */
async function isActiveOrEnabled(): Promise<boolean> {
  const shown = await showUnit('--property=UnitFileState,ActiveState')
  return !shown.isKnown || /=(enabled|activ|reloading)/.test(shown.value)
}

async function runServiceCommand(
  [program, ...words]: readonly [string, ...string[]],
  verb: string,
): Promise<void> {
  try {
    await promisify(execFile)(program, words)
  } catch (thrown) {
    const reason = errorMessageOf(thrown)
      .split('\n')
      .findLast((line) => /fail/i.test(line))
    throw new CommandError(
      'service-failed',
      `the service does not ${verb} (${reason}): see ${commandsOnHost.log}`,
    )
  }
}
