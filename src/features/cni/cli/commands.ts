/** Defines `starling cni`. */

import type { Command } from 'commander'
import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  const cni = program
    .command('cni')
    .description('Connect containers of CNI runtimes to the cluster.')
    .helpGroup('Containers:')
  const withDirectoryOptions = (command: Command): Command =>
    command
      .option(
        '--bin-dir <directory>',
        'directory of the plugins (default: where the bridge plugin is)',
      )
      .option('--conf-dir <directory>', 'directory of the networks', '/etc/cni/net.d')
  withDirectoryOptions(
    withSocketAndJsonOptions(
      cni.command('install'),
      'Install the plugin, and the networks that use it.',
    ),
  )
    .option('--network <name...>', 'names of the networks', ['starling'])
    .option('--plugin-only', 'install only the plugin; needs --bin-dir, but no agent')
    .action(run(() => import('./install.ts'), 'install'))
  withDirectoryOptions(
    withSocketAndJsonOptions(
      cni.command('uninstall'),
      'Remove the plugin and the networks that use it.',
    ),
  ).action(run(() => import('./install.ts'), 'uninstall'))
}

export const examples = `
cni install
  # For containerd, CRI-O and Nomad:
  starling cni install
  # In an init container, before any agent runs:
  starling cni install --plugin-only --bin-dir /opt/cni/bin
cni uninstall
  # Remove what install wrote:
  starling cni uninstall
`
