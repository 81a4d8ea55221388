/** Defines `starling podman`. */

import type { Command } from 'commander'
import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'

export const podmanPluginDir = '/usr/local/libexec/netavark'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  const load = () => import('./podman.ts')
  const podman = program
    .command('podman')
    .description("Connect podman's containers to the cluster.")
    .helpGroup('Containers:')
  const add = (name: string, about: string): Command =>
    withSocketAndJsonOptions(podman.command(name), about).option(
      '--plugin-dir <directory>',
      "directory of netavark's plugins",
      podmanPluginDir,
    )
  add('network', "Install the plugin, and create a podman network on this host's bridge.")
    .argument('<name>')
    .option('--bin-dir <directory>', 'directory of the CNI plugins, if it is not a usual one')
    .option('--print', 'print the podman command, and change nothing')
    .action(run(load, 'createPodmanNetwork'))
  add('install', 'Install only the plugin. Needs neither podman nor an agent.').action(
    run(load, 'install'),
  )
  add('uninstall', 'Remove the plugin, once no network uses it.').action(run(load, 'uninstall'))
}

export const examples = `
podman network
  # A network for podman run --network starling:
  starling podman network starling
  # Print the podman command that would create it:
  starling podman network starling --print
podman install
  # Only the plugin, as after an upgrade:
  starling podman install
podman uninstall
  # After podman network rm:
  starling podman uninstall
`
