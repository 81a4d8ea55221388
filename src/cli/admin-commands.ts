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

const importAdminModule = () => import('./admin.ts')

export function addAdminCommands({ program, run }: CommandRegistrationContext): void {
  const admin = program
    .command('admin')
    .description("Admit nodes by name. Run this on the operator's machine, outside the cluster.")
    .helpGroup('Admission:')
  const directoryOption = () =>
    new Option('--dir <directory>', 'where the operator key is').default(
      join(homedir(), '.starling-operator'),
    )
  const addOfflineCommand = (name: string, about: string): Command =>
    admin.command(name).description(about).option('--json', 'print JSON')
  const addSigningCommand = (name: string, about: string): Command =>
    addOfflineCommand(name, about)
      .addOption(directoryOption())
      .option('--out <file>', 'write to a new file')

  addOfflineCommand('init', 'Create an operator key.')
    .addOption(directoryOption())
    .option('--cluster <name>', 'cluster whose nodes it admits', 'starling')
    .action(run(importAdminModule, 'initOperatorKey'))
  addSigningCommand('admit', 'Sign the certificate of a node.')
    .argument('<node-id>', 'id of the node, which starling status shows there')
    .requiredOption('--name <name>', 'name of the node')
    .option('--prefix <prefix...>', 'subnet that the node must claim, one per family')
    .option(
      '--announce <prefixes...>',
      'further prefixes that it may announce',
      collectCommaSeparated,
    )
    .option('--until <time>', 'a date, or a time from now such as 90d')
    .action(run(importAdminModule, 'issueNodeCertificate'))
  addSigningCommand('revoke', 'Revoke a node or a join token.')
    .argument('<id>', 'id of a node or of a join token')
    .action(run(importAdminModule, 'revokeCredential'))
  addSigningCommand('token', 'Create join tokens. Each admits one node.')
    .option('--count <number>', 'how many', parserForCountOption(1), 1)
    .option(
      '--until <time>',
      'how long their nodes are admitted: until a date, or for a time such as 90d',
    )
    .option('--name-pattern <pattern>', 'names that their nodes may have; * matches any text', '*')
    .action(run(importAdminModule, 'createJoinTokens'))
  addOfflineCommand('show', 'Print the certificates, revocations and tokens in a file.')
    .argument('<file>', '- means standard input')
    .action(run(importAdminModule, 'showCredentials'))
  withSocketAndJsonOptions(
    admin.command('install'),
    'Install a certificate on the running agent, or pass a revocation to the cluster.',
  )
    .argument('<file>', '- means standard input')
    .action(run(importAdminModule, 'installCredentials'))
}

const collectCommaSeparated = (text: string, before: readonly string[] = []): readonly string[] => [
  ...before,
  ...text.split(',').filter((part) => part !== ''),
]
