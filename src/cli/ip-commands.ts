/** Defines the commands for containers' addresses. */

import { type CommandRunner, shared } from './command-runner.ts'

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
