/** Defines the commands for containers' addresses and for container runtimes. */

import { type Command, Option } from 'commander'
import { type CommandRunner, shared } from './command-runner.ts'

export const podmanPluginDir = '/usr/local/libexec/netavark'

const leases = () => import('./ip.ts')

export function addContainers({ program, run }: CommandRunner): void {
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
  const docker = program
    .command('docker')
    .description("Connect Docker's containers to the cluster.")
    .helpGroup('Containers:')
  shared(docker.command('network'), "Create the Docker network on this host's bridge and subnet.")
    .argument('<name>')
    .option('--print', 'print the docker command instead of running it')
    .addOption(
      new Option('--docker-host <url>', 'unix socket of dockerd (DOCKER_HOST)').default(
        process.env.DOCKER_HOST || 'unix:///var/run/docker.sock',
      ),
    )
    .action(run(() => import('./docker.ts'), 'network'))
  addPodman({ program, run })
  const cni = program
    .command('cni')
    .description('Connect containers of CNI runtimes to the cluster.')
    .helpGroup('Containers:')
  const places = (command: Command): Command =>
    command
      .option(
        '--bin-dir <directory>',
        'directory of the plugins (default: where the bridge plugin is)',
      )
      .option('--conf-dir <directory>', 'directory of the networks', '/etc/cni/net.d')
  places(shared(cni.command('install'), 'Install the plugin, and the networks that use it.'))
    .option('--network <name...>', 'names of the networks', ['starling'])
    .option('--plugin-only', 'install only the plugin; needs --bin-dir, but no agent')
    .action(run(() => import('./cni.ts'), 'install'))
  places(
    shared(cni.command('uninstall'), 'Remove the plugin and the networks that use it.'),
  ).action(run(() => import('./cni.ts'), 'uninstall'))
}

function addPodman({ program, run }: CommandRunner): void {
  const load = () => import('./podman.ts')
  const podman = program
    .command('podman')
    .description("Connect podman's containers to the cluster.")
    .helpGroup('Containers:')
  const add = (name: string, about: string): Command =>
    shared(podman.command(name), about).option(
      '--plugin-dir <directory>',
      "directory of netavark's plugins",
      podmanPluginDir,
    )
  add('network', "Install the plugin, and create a podman network on this host's bridge.")
    .argument('<name>')
    .option('--bin-dir <directory>', 'directory of the CNI plugins, if it is not a usual one')
    .option('--print', 'print the podman command, and change nothing')
    .action(run(load, 'network'))
  add('install', 'Install only the plugin. Needs neither podman nor an agent.').action(
    run(load, 'install'),
  )
  add('uninstall', 'Remove the plugin, once no network uses it.').action(run(load, 'uninstall'))
}
