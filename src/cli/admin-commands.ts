/**
 * Defines the `starling admin` commands. Operators use them to sign credentials on their own machine, and to install
 * those credentials on a cluster host.
 */

import { homedir } from 'node:os'
import { join } from 'node:path'
import { type Command, Option } from 'commander'
import {
  type CommandRegistrationContext,
  parserForCountOption,
  withSocketAndJsonOptions,
} from './command-runner.ts'

const operator = () => import('./admin.ts')

export function addAdminCommands({ program, run }: CommandRegistrationContext): void {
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
    .action(run(operator, 'initOperatorKey'))
  signing('admit', 'Sign the certificate of a node.')
    .argument('<node-id>', 'id of the node, which starling status shows there')
    .requiredOption('--name <name>', 'name of the node')
    .option('--prefix <prefix...>', 'subnet that the node must claim, one per family')
    .option('--announce <prefixes...>', 'further prefixes that it may announce', commas)
    .option('--until <time>', 'a date, or a time from now such as 90d')
    .action(run(operator, 'admitNode'))
  signing('revoke', 'Revoke a node or a join token.')
    .argument('<id>', 'id of a node or of a join token')
    .action(run(operator, 'revokeCredential'))
  signing('token', 'Create join tokens. Each admits one node.')
    .option('--count <number>', 'how many', parserForCountOption(1), 1)
    .option(
      '--until <time>',
      'how long their nodes are admitted: until a date, or for a time such as 90d',
    )
    .option('--name-pattern <pattern>', 'names that their nodes may have; * matches any text', '*')
    .action(run(operator, 'createJoinTokens'))
  offline('show', 'Print the certificates, revocations and tokens in a file.')
    .argument('<file>', '- means standard input')
    .action(run(operator, 'showCredentials'))
  withSocketAndJsonOptions(
    admin.command('install'),
    'Install a certificate on the running agent, or pass a revocation to the cluster.',
  )
    .argument('<file>', '- means standard input')
    .action(run(operator, 'installCredentials'))
}

const commas = (text: string, before: readonly string[] = []): readonly string[] => [
  ...before,
  ...text.split(',').filter((part) => part !== ''),
]
