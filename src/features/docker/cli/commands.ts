/** Defines `starling docker`. */

import { Option } from 'commander'
import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  const docker = program
    .command('docker')
    .description("Connect Docker's containers to the cluster.")
    .helpGroup('Containers:')
  withSocketAndJsonOptions(
    docker.command('network'),
    "Create the Docker network on this host's bridge and subnet.",
  )
    .argument('<name>')
    .option('--print', 'print the docker command instead of running it')
    .addOption(
      new Option('--docker-host <url>', 'unix socket of dockerd (DOCKER_HOST)').default(
        process.env.DOCKER_HOST || 'unix:///var/run/docker.sock',
      ),
    )
    .action(run(() => import('./network-command.ts'), 'createDockerNetwork'))
}

export const examples = `
docker network
  # A network for docker run --network pods:
  starling docker network pods
  # Print the docker command that would create it:
  starling docker network pods --print
`
