/** Defines the commands that do not belong to a feature. */

import { Argument, type Command, InvalidArgumentError, Option } from 'commander'
import {
  type CommandRegistrationContext,
  parserForCountOption,
  withSocketAndJsonOptions,
  withSocketOption,
} from './command-runner.ts'

const importListCommands = () => import('./lists.ts')

export function addReadOnlyCommands({ program, run }: CommandRegistrationContext): void {
  const addReadOnlyCommand = (name: string, about: string): Command =>
    withSocketAndJsonOptions(program.command(name), about).helpGroup('See:')

  addReadOnlyCommand(
    'status',
    'Show whether all is well, and what to do if it is not. Exits with 0 if it is.',
  )
    .option(
      '--wait',
      'wait until this host has converged; at the timeout exit with 1, or 3 without an agent',
    )
    .option('--timeout <seconds>', 'with --wait: the longest time to wait', parseSecondsOption, 30)
    .addOption(
      new Option(
        '--cluster',
        'ask all hosts, and list them, worst first; exits with 0 if all are well',
      ).conflicts('wait'),
    )
    .action(run(() => import('./status-text.ts'), 'statusCommand'))
  withSocketOption(program.command('top'), 'Show the status and the latest events, live. q quits.')
    .helpGroup('See:')
    .option('--once', 'print one frame and exit, as on a pipe')
    .action(run(() => import('./top.ts'), 'topCommand'))
  addReadOnlyCommand('claims', 'List the subnets and the nodes that claim them.').action(
    run(importListCommands, 'listClaims'),
  )
  addReadOnlyCommand('routes', 'Compare the wanted routes with those in the kernel.').action(
    run(importListCommands, 'listRoutes'),
  )
  addReadOnlyCommand('peers', 'List the nodes of the cluster.').action(
    run(importListCommands, 'listPeers'),
  )
  addReadOnlyCommand(
    'explain',
    'Show everything about an address, a prefix, a node or a container.',
  )
    .argument('<subject>', 'address, prefix, name or id of a node, or name of a container')
    .argument('[destination]', 'follow a packet from the subject to this address or name, and back')
    .option(
      '--port <port>',
      'with a destination: check this port against firewalls and policy, such as 5432 or 53/udp',
      parsePortOption,
    )
    .action(run(() => import('./explain.ts'), 'explainCommand'))
  addReadOnlyCommand('watch', 'Print events as they happen.')
    .option(
      '--last <count>',
      'start with this many past events, at most 1000',
      parserForCountOption(0),
      0,
    )
    .action(run(() => import('./watch.ts'), 'watchCommand'))
}

function parsePortOption(text: string): { port: number; protocol: string } {
  const [, number, protocol = 'tcp'] = /^([0-9]{1,5})(?:\/(tcp|udp|sctp))?$/i.exec(text) ?? []
  const value = Number(number)
  if (value >= 1 && value <= 65_535) return { port: value, protocol: protocol.toLowerCase() }
  throw new InvalidArgumentError('Give a port from 1 to 65535, alone or with /tcp, /udp or /sctp.')
}

function parseSecondsOption(text: string): number {
  const value = /^[0-9]{1,4}(\.[0-9]+)?$/.test(text) ? Number(text) : Number.NaN
  if (value >= 0 && value <= 3_600) return value
  throw new InvalidArgumentError('Give a number of seconds, at most 3600.')
}

const importActionCommands = () => import('./action-commands.ts')

/**
 * Registers the commands in the "Change:" group of the help. They change things such as settings, announced prefixes,
 * kernel routes and cluster membership.
 */
export function addMutatingCommands({ program, run }: CommandRegistrationContext): void {
  const addMutatingCommand = (name: string, about: string): Command =>
    withSocketAndJsonOptions(program.command(name), about).helpGroup('Change:')

  addMutatingCommand('set', 'Change settings of this host, and restart its agent.')
    .argument('[setting=value...]', 'commas separate the values of a list')
    .option(
      '--unset <setting>',
      'remove a setting, so that its default applies; repeatable',
      collectRepeatedOption,
    )
    .option('--timeout <seconds>', 'how long to wait for a tested path', parseSecondsOption, 60)
    .option('--open-firewall', 'open what the new settings need in ufw or firewalld')
    .option('--dry-run', dryRunText)
    .action(run(() => import('./set/set.ts'), 'changeSettings'))
  addKeyCommands({ program, run })
  addMutatingCommand('announce', 'Tell the cluster to route another prefix to this host.')
    .argument('<prefix>')
    .action(run(importActionCommands, 'announcePrefixCommand'))
  addMutatingCommand('withdraw', 'Stop announcing a prefix.')
    .argument('<prefix>')
    .action(run(importActionCommands, 'withdrawPrefixCommand'))
  addMutatingCommand('evict', 'Remove a node that is gone for good, and free its subnet.')
    .argument('<node>', 'name or id')
    .action(run(importActionCommands, 'evictCommand'))
  addMutatingCommand('leave', "Free this host's subnet, remove its routes, and stop the agent.")
    .option('--force', 'leave even while containers have addresses')
    .action(run(importActionCommands, 'leaveCommand'))
  addMutatingCommand(
    'purge',
    'Remove all routes of starling from the kernel; resync brings them back.',
  ).action(run(importActionCommands, 'purgeCommand'))
  addMutatingCommand(
    'resync',
    "Read the kernel's routes again, repair what differs, and refill the nftables tables.",
  ).action(run(importActionCommands, 'resyncCommand'))
  // Hidden from the help, because they are run by starling's installed package, not by users.
  program
    .command('limit-forwarding', { hidden: true })
    .addArgument(
      new Argument('<occasion>').choices(['before-docker', 'after-docker', 'after-flush']),
    )
    .action(run(() => import('./limit-forwarding.ts'), 'limitForwarding'))
  program
    .command('check-upgrade', { hidden: true })
    .action(run(() => import('./check-upgrade.ts'), 'checkUpgrade'))
  program.command('migrate', { hidden: true }).action(run(() => import('./migrate.ts'), 'migrate'))
}

const dryRunText = 'print what it would do, and change nothing'

const collectRepeatedOption = (value: string, before: readonly string[] = []): string[] => [
  ...before,
  value,
]

const importKeyCommands = () => import('./key/key.ts')

function addKeyCommands({
  program,
  run,
}: Pick<CommandRegistrationContext, 'program' | 'run'>): void {
  const key = program
    .command('key')
    .description('Change the cluster key, or see who is locked out.')
    .helpGroup('Change:')
  withSocketAndJsonOptions(
    key.command('status', { isDefault: true }),
    "Show the key's fingerprint, and the nodes that are locked out.",
  ).action(run(() => import('./key/status.ts'), 'showKeyStatus'))
  withSocketAndJsonOptions(
    key.command('rotate'),
    'Make a new key, and print the line for the other hosts.',
  )
    .option('--without <node...>', 'lock these nodes out: names, addresses or ids')
    .option('--dry-run', dryRunText)
    .action(run(importKeyCommands, 'rotateKey'))
  withSocketAndJsonOptions(
    key.command('switch'),
    'Switch this host to the key that another host has made.',
  )
    .argument('<key>', 'what starling key rotate printed, or - for standard input')
    .option('--dry-run', dryRunText)
    .action(run(importKeyCommands, 'switchToNewClusterKey'))
  withSocketAndJsonOptions(
    key.command('show'),
    'Print the line of the last rotation again.',
  ).action(run(importKeyCommands, 'printCommandToSwitchKey'))
}

const importIpCommands = () => import('./ip.ts')

export function addIpCommands({ program, run }: CommandRegistrationContext): void {
  const ip = program
    .command('ip')
    .description("Manage the addresses of this host's containers.")
    .helpGroup('Containers:')
  withSocketAndJsonOptions(
    ip.command('list'),
    'List who has which address, and how many are free.',
  ).action(run(importIpCommands, 'listLeases'))
  withSocketAndJsonOptions(
    ip.command('allocate'),
    'Grant addresses to something that no runtime manages.',
  )
    .argument('<id>', 'any name; the same id gets the same addresses')
    .option('--address <address...>', 'grant exactly these addresses')
    .option(
      '--name <name>',
      'its DNS name; a later request by this name gets the same addresses while they are free',
    )
    .action(run(importIpCommands, 'allocateLease'))
  withSocketAndJsonOptions(ip.command('release'), 'Release one address, or all addresses of an id.')
    .argument('<address|id>')
    .action(run(importIpCommands, 'releaseLease'))
  withSocketAndJsonOptions(
    ip.command('adopt'),
    'Rebuild lost leases from what CNI runtimes remember.',
  )
    .option('--from <directory>', 'cache of the CNI runtime', '/var/lib/cni/results')
    .action(run(importIpCommands, 'adoptCniLeases'))
}

/** Adds help and shell completion. */
export function addHelpCommands(context: CommandRegistrationContext): void {
  const { program, run } = context
  program
    .command('help')
    .description('Explain a command, or a code such as route-alien; needs no agent.')
    .argument('[command|code...]')
    .helpGroup('Help:')
    .action(
      run(
        async () => ({ help: (await import('./help.ts')).helpCommand.bind(null, context) }),
        'help',
      ),
    )
  program
    .command('completion')
    .description('Print the completion script for a shell.')
    .addArgument(new Argument('<shell>').choices(['bash', 'zsh', 'fish']))
    .helpGroup('Help:')
    .action(
      run(async () => {
        const { printCompletionScript } = await import('./completion/completion.ts')
        return { completion: printCompletionScript.bind(null, context) }
      }, 'completion'),
    )
  // Used by the completion scripts.
  program
    .command('complete', { hidden: true })
    .addArgument(new Argument('<what>').choices(['nodes', 'announced', 'places']))
    .argument('[words...]')
    .action(run(() => import('./completion/complete.ts'), 'printCompletions'))
}
