/** Reads, starts and stops starling's systemd service. */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { parseEnv, promisify } from 'node:util'
import { readFileAsHostFact, readProgramOutput } from '../../adapters/doctor/fact.ts'
import type { Environment } from '../../config/environment.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'
import { CommandError } from '../session.ts'

export const serviceEnvironmentFile = '/etc/default/starling'
export const defaultSettingsPath = '/etc/starling/starling.yaml'
export const serviceStartCommand = ['systemctl', 'enable', '--now', 'starling'] as const

/**
 * Returns the service's environment variables, or undefined if systemd is not running or the unit is missing. With
 * `installs`, a missing unit is accepted, because the caller is about to install it.
 */
export async function readServiceEnvironment({
  installs = false,
} = {}): Promise<Environment | undefined> {
  if (!hasSystemd()) return undefined
  const shown = await readProgramOutput(
    'systemctl',
    'show',
    '--property=LoadState,Environment',
    'starling',
  )
  if (!shown.isKnown || (!installs && /^LoadState=not-found$/m.test(shown.value))) return undefined
  const text = await readFileAsHostFact(serviceEnvironmentFile)
  if (!text.isKnown) throw new CommandError('unreadable', `${text.why}: run it as root`)
  // Include the variables that were added to the unit with `systemctl edit`. Those in /etc/default/starling override
  // them.
  const unitVariables = shown.value.match(/(?<=")STARLING_[^"]*|STARLING_\S*/g) ?? []
  return parseEnv([...unitVariables, text.value ?? ''].join('\n'))
}

const hasSystemd = (): boolean => existsSync('/run/systemd/system')

/** Returns the path of the service's unit file, or undefined if it is not installed. */
export async function findUnitFilePath(): Promise<string | undefined> {
  const shown = await readProgramOutput(
    'systemctl',
    'show',
    '--value',
    '--property=FragmentPath',
    'starling',
  )
  return (shown.isKnown && shown.value.trim()) || undefined
}

/** Reloads systemd's units, and restarts the agent if it is running. */
export async function reloadSystemdAndRestartService(): Promise<void> {
  if (!hasSystemd()) return
  await runServiceCommand(['systemctl', 'daemon-reload'], 'load')
  await runServiceCommand(['systemctl', 'try-restart', 'starling'], 'restart')
}

export const startService = (): Promise<void> => runServiceCommand(serviceStartCommand, 'start')

export const serviceRestartCommand = ['systemctl', 'restart', 'starling'] as const

export const restartService = (): Promise<void> =>
  runServiceCommand(serviceRestartCommand, 'restart')

/** True if the agent has exited since `restartService`, even if systemd keeps restarting it. */
export async function hasServiceFailed(): Promise<boolean> {
  const shown = await readProgramOutput(
    'systemctl',
    'show',
    '--property=ActiveState,SubState,NRestarts',
    'starling',
  )
  return shown.isKnown && /=(failed|inactive|auto-restart)|NRestarts=[1-9]/.test(shown.value)
}

/** Returns the last error that the agent logged to the journal after `sinceMs`, or an empty string. */
export async function readLastJournalError(sinceMs: number): Promise<string> {
  const since = `--since=@${Math.floor(sinceMs / 1_000)}`
  const shown = await readProgramOutput('journalctl', '--unit=starling', since, '--output=cat')
  const entries = shown.isKnown ? shown.value.split('\n').map(parseObjectOrEmpty) : []
  return String(entries.findLast(({ level }) => level === 'error')?.msg ?? '')
}

export const stopService = (): Promise<void> =>
  runServiceCommand(['systemctl', 'stop', 'starling'], 'stop')

export const disableService = (): Promise<void> =>
  runServiceCommand(['systemctl', 'disable', '--now', 'starling'], 'stop')

/** True if the service is running or enabled, or if its state cannot be read. */
export async function isServiceActiveOrEnabled(): Promise<boolean> {
  const shown = await readProgramOutput(
    'systemctl',
    'show',
    '--property=UnitFileState,ActiveState',
    'starling',
  )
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
      `the service does not ${verb} (${reason}): see journalctl -u starling`,
    )
  }
}
