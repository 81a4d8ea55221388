/** Defines the commands and their options. */

import { Command, CommanderError } from 'commander'
import { version } from '../config/version.ts'
import { CodedError } from '../ports/errors.ts'
import { addAdminCommands } from './admin-commands.ts'
import { type CommandRegistrationContext, commandsWithOwnFlagParsing } from './command-runner.ts'
import {
  addHelpCommands,
  addIpCommands,
  addMutatingCommands,
  addReadOnlyCommands,
} from './commands.ts'
import { addExamples, parseExamples } from './examples.ts'
import { type CliFeatures, loadFeatureCommands } from './feature.ts'
import { helpLayout, wrapHelpParagraph } from './help-layout.ts'
import { exitCode, parseJsonFlag, reportFailure } from './session.ts'
import { guardStandardOutput } from './standard-output.ts'

export async function runCli(args: readonly string[], features: CliFeatures): Promise<number> {
  guardStandardOutput(args)
  try {
    return await runCommand(args, features)
  } catch (thrown) {
    if (!(thrown instanceof CodedError)) throw thrown
    return reportFailure(parseJsonFlag(args), thrown.code, thrown.message)
  }
}

async function runCommand(args: readonly string[], features: CliFeatures): Promise<number> {
  if (args.length === 0) return (await import('./getting-started.ts')).printGettingStarted()
  const [command, ...rest] = args
  const asksForHelp = rest.includes('--help') || rest.includes('-h')
  const { wrapper } = features.find((each) => each.wrapper?.command === command) ?? {}
  if (wrapper && !['--help', '-h'].includes(rest[0] ?? ''))
    return (await wrapper.cli()).run(rest, features)
  if ((command === 'up' || command === 'down') && !asksForHelp)
    for (const feature of features) {
      const code = await (await feature.installer?.())?.launch(command, rest)
      if (code !== undefined) return code
    }
  if (command === 'up' && !asksForHelp)
    return (await import('./up/up.ts')).upCommand(rest, features)
  if (command === 'down' && !asksForHelp)
    return (await import('./down/down.ts')).downCommand(rest, features)
  if (command === 'config' && !asksForHelp)
    return (await import('./config.ts')).showConfig(rest, features)
  if (command === 'doctor' && !asksForHelp)
    return (await import('./doctor/doctor.ts')).doctorCommand(rest, features)
  const outcome = { code: exitCode.success as number }
  const program = await createProgram(features, outcome)
  const [subject = ''] = command === 'help' ? rest : args
  if (commandsWithOwnFlagParsing.includes(subject)) {
    const [{ addSettingsHelp }, { settingsSchemaOf }] = await Promise.all([
      import('./settings-help.ts'),
      import('../config/schema.ts'),
    ])
    addSettingsHelp(program, settingsSchemaOf(features))
  }
  try {
    await program.parseAsync([...args], { from: 'user' })
  } catch (thrown) {
    if (!(thrown instanceof CommanderError)) throw thrown
    // Commander has already printed its message. Requested help is not an error.
    return thrown.exitCode === 0 ? exitCode.success : exitCode.usage
  }
  return outcome.code
}

const exitCodesText =
  'Exit codes: 0 success, 1 refused or something is wrong, 2 wrong usage or configuration, 3 no agent answers.'

/**
 * Builds the command tree, without the many flags for the agent's settings. `addSettingsHelp` adds those when they are
 * needed.
 */
export async function createProgram(
  features: CliFeatures,
  outcome = { code: 0 },
): Promise<Command> {
  const program = new Command('starling')
    .description('Container subnets and routes for every host of a cluster.')
    .version(version, '-V, --version', 'print the version')
    .helpOption('-h, --help', 'show help')
    .exitOverride()
    .hook('preAction', (_, command) => void command.setOptionValue('features', features))
    .helpCommand(false)
    .configureHelp(helpLayout)
    .configureOutput({ outputError: (text, write) => write(text.replace(/^error:/, 'starling:')) })
    .addHelpText('after', () => `\n${wrapHelpParagraph(exitCodesText)}`)
  program
    .command('up')
    .description('Set this host up: settings, key, service and container runtimes.')
    .option(
      '--join [invitation]',
      'join the cluster whose host printed this (STARLING_JOIN); the flag alone asks for it, or reads standard input',
    )
    .option('--join-file <path>', 'read the invitation from a file')
    .option('--open-firewall', 'open what starling needs in ufw or firewalld')
    .option('--timeout <seconds>', 'how long to wait for a tested path (default: 60)')
    .option('--dry-run', 'print what it would do, and change nothing')
    .option('--json', 'print JSON')
    .helpGroup('Agent:')
  program
    .command('down')
    .description('Undo up: leave the cluster, and remove service, networks, bridge and rules.')
    .option(
      '--delete-settings',
      "also remove the node's identity, and the settings and key that starling wrote",
    )
    .option('--rules-only', "remove only a stopped agent's firewall rules, and stay in the cluster")
    .option('--print-journal', 'print all that apt purge would undo, and change nothing')
    .option('--dry-run', 'print what it would do, and change nothing')
    .option('--json', 'print JSON')
    .helpGroup('Agent:')
  program
    .command('agent')
    .description('Run the agent of this host.')
    .option('--dry-run', 'print what a start would change on this host, and change nothing')
    .option('--json', 'with --dry-run: print JSON')
    .helpGroup('Agent:')
  program
    .command('config')
    .description('Show the settings of the agent, and where each comes from.')
    .option('--json', 'print JSON')
    .helpGroup('Agent:')
  program
    .command('doctor')
    .description(
      'Check this host and its connection to the others, and say how to fix what is wrong.',
    )
    .option('--json', 'print JSON')
    .option('--all', 'ask the gateways of all nodes, not only of 64')
    .option('--bundle <file>', 'write what a bug report needs, without secrets, to a new .tar.gz')
    .option('--anonymize', 'in the bundle, replace names and addresses')
    .helpGroup('See:')

  const run: CommandRegistrationContext['run'] =
    (load, name) =>
    async (...given) => {
      const module = await load()
      outcome.code = await module[name](...(given as never[]))
    }
  const registrationContext = { program, features, run }
  const featureCommands = await loadFeatureCommands(features)
  addReadOnlyCommands(registrationContext)
  addMutatingCommands(registrationContext)
  addIpCommands(registrationContext)
  for (const { addCommands } of featureCommands) addCommands?.(registrationContext)
  addAdminCommands(registrationContext)
  addHelpCommands(registrationContext)
  addExamples(program, parseExamples(featureCommands))
  return program
}
