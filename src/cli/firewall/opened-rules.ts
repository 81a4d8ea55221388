/**
 * Runs the commands that open the firewall, and keeps a list of the commands that undo them.
 *
 * The list is not in the state directory, because `starling down` runs it with privileges that the agent lacks.
 */

import { mkdir, readFile, rm, rmdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  firewalldReload,
  hasUnsavedFirewalldChanges,
  isFirewalldRunning,
  offlineCommandFor,
} from '../../adapters/firewall/frontends/firewalld.ts'
import type { FirewallStep } from '../../adapters/firewall/frontends/frontend.ts'
import { formatCommandLine } from '../../adapters/firewall/frontends/plan-openings.ts'
import type { CommandLine } from '../../adapters/firewall/nft.ts'
import { runProgramAllowingNonzeroExit } from '../../adapters/firewall/program.ts'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import type { Config } from '../../config/derived.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { errorCodeOf, errorMessageOf, ignoreMissingFile } from '../../ports/errors.ts'
import { defaultSettingsPath } from '../service.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'

/** Runs the steps that need no operator. Throws a CommandError if one fails. */
export async function runFirewallSteps(
  all: readonly FirewallStep[],
  config: Config,
  steps: StepReporter,
): Promise<void> {
  const commands = all.filter((step) => step.type === 'command')
  if (commands.some(({ words }) => isReload(words)) && (await wouldReloadLoseChanges()))
    return steps.print('warning', `opened nothing: ${unsavedChangesText}`)
  for (const { words, undo } of commands)
    await steps.perform('firewall', ['run', formatCommandLine(words)], async () => {
      const before = await readUndoList(config)
      const isListed = before.some((each) => each.join() === undo?.join())
      // List it first, so that an interruption leaves nothing open that `down` does not know.
      if (undo && !isListed) await writeUndoList(config, [...before, undo])
      const { output, error } = await runFirewallCommand(words)
      const existed = /Skipping|Rule updated|ALREADY_|NAME_CONFLICT|already bound/.test(output)
      if (existed || error !== undefined) await writeUndoList(config, before)
      if (!existed && error !== undefined)
        throw new CommandError(
          'firewall-not-opened',
          `${formatCommandLine(words)} failed (${error}): fix that, and run this command again`,
        )
    })
}

/** Undoes what `runFirewallSteps` has opened. A command that fails stays in the list for the next `starling down`. */
export async function closeOpenedFirewallRules(config: Config, steps: StepReporter): Promise<void> {
  const listed = await readUndoList(config)
  if (listed.length === 0) return
  const isOnline = await isFirewalldRunning()
  const reloads = isOnline ? listed.filter(isReload) : []
  // Ask before the undoing, which makes the saved configuration differ from the running one.
  const mayReload = reloads.length > 0 && !(await wouldReloadLoseChanges())
  const failed: CommandLine[] = []
  const undos = listed.filter((words) => !isReload(words)).reverse()
  for (const undo of [...undos, ...(mayReload ? reloads : [])]) {
    const words = isOnline ? undo : offlineCommandFor(undo)
    if (!words) continue
    const text = formatCommandLine(words)
    const { output, error } = steps.isDryRun ? {} : await runFirewallCommand(words)
    // The operator may have removed the rule, or the whole firewall.
    if (
      error === undefined ||
      /INVALID_|NOT_ENABLED|UNKNOWN_INTERFACE|is not there/.test(`${output}${error}`)
    )
      await steps.perform('firewall', ['run', text], async () => {})
    else {
      failed.unshift(undo)
      steps.print('warning', `${text} failed (${error}): fix that, and run starling down again`)
    }
  }
  if (reloads.length > 0 && !mayReload)
    steps.print('warning', `starling's rules stay until you reload: ${unsavedChangesText}`)
  if (!steps.isDryRun) await writeUndoList(config, failed)
}

const isReload = (words: CommandLine): boolean => words.join() === firewalldReload.join()

/** If firewalld does not answer, the commands themselves report that. */
const wouldReloadLoseChanges = (): Promise<boolean> =>
  hasUnsavedFirewalldChanges().catch(() => false)

const unsavedChangesText =
  'firewall-cmd --reload would discard runtime changes that are not permanent'

/** Returns all that the command has printed, and the reason if it has failed. */
async function runFirewallCommand(words: CommandLine): Promise<{ output: string; error?: string }> {
  try {
    const { exitCode, stdout, stderr } = await runProgramAllowingNonzeroExit(words)
    const output = (stdout + stderr).trim()
    return exitCode === 0 ? { output } : { output, error: output.split('\n').at(-1) ?? '' }
  } catch (thrown) {
    return { output: '', error: errorMessageOf(thrown) }
  }
}

/** The list has one command on each line, with tabs between its words. */
const undoListPathOf = ({ protocol }: Config): string =>
  join(dirname(defaultSettingsPath), `${firewallTableName(protocol)}.firewall-undo`)

async function readUndoList(config: Config): Promise<CommandLine[]> {
  const text = await readFile(undoListPathOf(config), 'utf8').catch(ignoreMissingFile)
  return (text ?? '').split(/\r?\n/).flatMap((line): CommandLine[] => {
    const [program, ...words] = line.split('\t')
    return program === 'ufw' || program === 'firewall-cmd' ? [[program, ...words]] : []
  })
}

async function writeUndoList(config: Config, list: readonly CommandLine[]): Promise<void> {
  const path = undoListPathOf(config)
  try {
    if (list.length === 0) {
      await rm(path, { force: true })
      // The directory stays if it has settings.
      return await rmdir(dirname(path)).catch(() => undefined)
    }
    await mkdir(dirname(path), { recursive: true, mode: 0o700 })
    await replaceFileAtomically(path, list.map((words) => `${words.join('\t')}\n`).join(''), 0o600)
  } catch (thrown) {
    throw new CommandError(
      'unwritable',
      `cannot write ${path} (${errorCodeOf(thrown)}): check its disk`,
    )
  }
}
