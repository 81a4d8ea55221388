/** Defines the commands of the base. */

import { homedir } from 'node:os'
import { join } from 'node:path'
import { Argument, type Command, InvalidArgumentError, Option } from 'commander'
import { type CommandRunner, countFrom, shared, withSocket } from './command-runner.ts'

const lists = () => import('./lists.ts')

export function addSee({ program, run }: CommandRunner): void {
  const see = (name: string, about: string): Command =>
    shared(program.command(name), about).helpGroup('See:')

  see('status', 'Show whether all is well, and what to do if it is not. Exits with 0 if it is.')
    .option(
      '--wait',
      'wait until this host has converged; at the timeout exit with 1, or 3 without an agent',
    )
    .option('--timeout <seconds>', 'with --wait: the longest time to wait', seconds, 30)
    .action(run(() => import('./status-text.ts'), 'status'))
  withSocket(program.command('top'), 'Show the status and the latest events, live. q quits.')
    .helpGroup('See:')
    .option('--once', 'print one frame and exit, as on a pipe')
    .action(run(() => import('./top.ts'), 'top'))
  see('claims', 'List the subnets and the nodes that claim them.').action(run(lists, 'claims'))
  see('routes', 'Compare the wanted routes with those in the kernel.').action(run(lists, 'routes'))
  see('peers', 'List the nodes of the cluster.').action(run(lists, 'peers'))
  see('explain', 'Show everything about an address, a prefix, a node or a container.')
    .argument('<subject>', 'address, prefix, name or id of a node, or name of a container')
    .argument('[destination]', 'follow a packet from the subject to this address or name, and back')
    .option(
      '--port <port>',
      'with a destination: judge this port by network policy, such as 5432 or 53/udp',
      port,
    )
    .action(run(() => import('./explain.ts'), 'explain'))
  see('watch', 'Print events as they happen.')
    .option('--last <count>', 'start with this many past events, at most 1000', countFrom(0), 0)
    .action(run(() => import('./watch.ts'), 'watch'))
}

function port(text: string): { port: number; protocol: string } {
  const [, number, protocol = 'tcp'] = /^([0-9]{1,5})(?:\/(tcp|udp|sctp))?$/i.exec(text) ?? []
  const value = Number(number)
  if (value >= 1 && value <= 65_535) return { port: value, protocol: protocol.toLowerCase() }
  throw new InvalidArgumentError('Give a port from 1 to 65535, alone or with /tcp, /udp or /sctp.')
}

function seconds(text: string): number {
  const value = /^[0-9]{1,4}(\.[0-9]+)?$/.test(text) ? Number(text) : Number.NaN
  if (value >= 0 && value <= 3_600) return value
  throw new InvalidArgumentError('Give a number of seconds, at most 3600.')
}

const actions = () => import('./actions.ts')

/** Adds commands that change announcements, kernel routes and the membership of nodes. */
export function addChange({ program, run }: CommandRunner): void {
  const change = (name: string, about: string): Command =>
    shared(program.command(name), about).helpGroup('Change:')

  change('announce', 'Tell the cluster to route another prefix to this host.')
    .argument('<prefix>')
    .action(run(actions, 'announce'))
  change('withdraw', 'Stop announcing a prefix.')
    .argument('<prefix>')
    .action(run(actions, 'withdraw'))
  change('evict', 'Remove a node that is gone for good, and free its subnet.')
    .argument('<node>', 'name or id')
    .action(run(actions, 'evict'))
  change('leave', "Free this host's subnet, remove its routes, and stop the agent.")
    .option('--force', 'leave even while containers have addresses')
    .action(run(actions, 'leave'))
  change('purge', 'Remove all routes of starling from the kernel; resync brings them back.').action(
    run(actions, 'purge'),
  )
  change(
    'resync',
    "Read the kernel's routes again, repair what differs, and refill the nftables tables.",
  ).action(run(actions, 'resync'))
}

const leases = () => import('./ip.ts')

export function addIp({ program, run }: CommandRunner): void {
  const ip = program
    .command('ip')
    .description("Manage the addresses of this host's containers.")
    .helpGroup('Containers:')
  shared(ip.command('list'), 'List who has which address, and how many are free.').action(
    run(leases, 'list'),
  )
  shared(ip.command('allocate'), 'Grant addresses to something that no runtime manages.')
    .argument('<id>', 'any name; the same id gets the same addresses')
    .option('--address <address...>', 'grant exactly these addresses')
    .option(
      '--name <name>',
      'its DNS name; a later request by this name gets the same addresses while they are free',
    )
    .action(run(leases, 'allocate'))
  shared(ip.command('release'), 'Release one address, or all addresses of an id.')
    .argument('<address|id>')
    .action(run(leases, 'release'))
  shared(ip.command('adopt'), 'Rebuild lost leases from what CNI runtimes remember.')
    .option('--from <directory>', 'cache of the CNI runtime', '/var/lib/cni/results')
    .action(run(leases, 'adopt'))
}

/** Adds help and shell completion. */
export function addWords(runner: CommandRunner): void {
  const { program, run } = runner
  program
    .command('help')
    .description('Explain a command, or a code such as route-alien; needs no agent.')
    .argument('[command|code...]')
    .helpGroup('Help:')
    .action(
      run(async () => ({ help: (await import('./help.ts')).help.bind(null, runner) }), 'help'),
    )
  program
    .command('completion')
    .description('Print the completion script for a shell.')
    .addArgument(new Argument('<shell>').choices(['bash', 'zsh', 'fish']))
    .helpGroup('Help:')
    .action(
      run(async () => {
        const { completion } = await import('./completion/completion.ts')
        return { completion: completion.bind(null, runner) }
      }, 'completion'),
    )
  // Used by the completion scripts.
  program
    .command('complete', { hidden: true })
    .addArgument(new Argument('<what>').choices(['nodes', 'announced', 'places']))
    .argument('[words...]')
    .action(run(() => import('./completion/complete.ts'), 'complete'))
}

const operator = () => import('./admin.ts')

/** Adds `starling admin`, for the operator's own machine and for installing credentials on a host. */
export function addAdmin({ program, run }: CommandRunner): void {
  const admin = program
    .command('admin')
    .description("Admit nodes by name. Run this on the operator's machine, outside the cluster.")
    .helpGroup('Admission:')
  const directory = () =>
    new Option('--dir <directory>', 'where the operator key is').default(
      join(homedir(), '.starling-operator'),
    )
  const offline = (name: string, about: string): Command =>
    admin.command(name).description(about).option('--json', 'print JSON')
  const signing = (name: string, about: string): Command =>
    offline(name, about).addOption(directory()).option('--out <file>', 'write to a new file')

  offline('init', 'Create an operator key.')
    .addOption(directory())
    .option('--cluster <name>', 'cluster whose nodes it admits', 'starling')
    .action(run(operator, 'init'))
  signing('admit', 'Sign the certificate of a node.')
    .argument('<node-id>', 'id of the node, which starling status shows there')
    .requiredOption('--name <name>', 'name of the node')
    .option('--prefix <prefix...>', 'subnet that the node must claim, one per family')
    .option('--announce <prefixes...>', 'further prefixes that it may announce', commas)
    .option('--until <time>', 'a date, or a time from now such as 90d')
    .action(run(operator, 'admit'))
  signing('revoke', 'Revoke a node or a join token.')
    .argument('<id>', 'id of a node or of a join token')
    .action(run(operator, 'revoke'))
  signing('token', 'Create join tokens. Each admits one node.')
    .option('--count <number>', 'how many', countFrom(1), 1)
    .option(
      '--until <time>',
      'how long their nodes are admitted: until a date, or for a time such as 90d',
    )
    .option('--name-pattern <pattern>', 'names that their nodes may have; * matches any text', '*')
    .action(run(operator, 'token'))
  offline('show', 'Print the certificates, revocations and tokens in a file.')
    .argument('<file>', '- means standard input')
    .action(run(operator, 'show'))
  shared(
    admin.command('install'),
    'Install a certificate on the running agent, or pass a revocation to the cluster.',
  )
    .argument('<file>', '- means standard input')
    .action(run(operator, 'install'))
}

const commas = (text: string, before: readonly string[] = []): readonly string[] => [
  ...before,
  ...text.split(',').filter((part) => part !== ''),
]
