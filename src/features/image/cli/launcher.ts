/**
 * Runs `up` or `down` in the setup container. The container that the operator starts has only Docker's socket, and can
 * neither read the host's firewall nor write to the volumes.
 */

import { isConfinedBySelinux } from '../../../adapters/host/confinement.ts'
import { hasListener, isNoListenerError, tryConnect } from '../../../api/socket.ts'
import { CommandError, exitCode } from '../../../cli/session.ts'
import { StepReporter } from '../../../cli/step-reporter.ts'
import { readInvitation } from '../../../cli/up/read-invitation.ts'
import { environmentVariablePrefix, invitationEnvVarName } from '../../../config/names.ts'
import { socketPathFromEnvironment } from '../../../config/socket-path.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { rootlessDockerMessage } from '../../docker/dockerd.ts'
import {
  agentContainerName,
  defaultDockerSocket,
  definitionLabel,
  launcherOf,
  mountPointByVolume,
  previousContainerName,
  previousResolverName,
  resolverContainerName,
  setupContainerName,
} from '../layout.ts'
import { defineSetupContainer, readSite, type SetupTask, type Site } from './definitions.ts'
import { type Container, connectToDockerd, type Dockerd } from './dockerd.ts'

/** Returns the command's exit code, or undefined if the command should run in this process. */
export async function launchSetup(
  command: 'up' | 'down',
  args: readonly string[],
): Promise<number | undefined> {
  // `docker exec ... starling up` prints an invitation also in a container that the operator has made.
  if (command === 'up' && (await hasListener(socketPathFromEnvironment()))) return undefined
  const dockerd = connectToDockerd()
  const own = await inspectLauncher(dockerd, [command, ...args])
  await assertMayInstall(dockerd, args)
  const site = await readSite(dockerd, own, dockerSocketOnHost(own))
  await waitForEarlierSetup(dockerd)

  const steps = new StepReporter(args)
  const all = [...mountPointByVolume.keys()]
  const present: string[] = []
  for (const volume of all) if (await dockerd.hasVolume(volume)) present.push(volume)
  const volumes = command === 'up' && !steps.isDryRun ? all : present
  const { words, variables } = await argumentsForSetup(command, args)
  const code = await runSetup(dockerd, site, {
    command: ['starling', command, ...words],
    variables,
    volumes,
    isReadOnly: steps.isDryRun,
  })

  const hasSucceeded = code === exitCode.success
  if (command === 'up' && !hasSucceeded && !(await dockerd.inspect(agentContainerName))) {
    const created = volumes.filter((volume) => !present.includes(volume))
    for (const volume of await findEmptyVolumes(dockerd, site, created))
      await dockerd.removeVolume(volume)
  }
  if (command === 'down' && hasSucceeded && args.includes('--delete-settings')) {
    const empty = steps.isDryRun ? volumes : await findEmptyVolumes(dockerd, site, volumes)
    for (const volume of volumes)
      if (empty.includes(volume))
        await steps.perform('Docker', ['remove', `volume ${volume}`], () =>
          dockerd.removeVolume(volume),
        )
      else steps.print('warning', `kept volume ${volume}, which has files of yours`)
  }
  return code
}

/** Returns this process's container. Throws the right command line if the container lacks something. */
async function inspectLauncher(dockerd: Dockerd, words: readonly string[]): Promise<Container> {
  const isConfined = isConfinedBySelinux()
  const securityOptions = await dockerd
    .securityOptions()
    .catch(() => (isConfined ? ['name=selinux'] : []))
  const refusal = (cause: string, image = 'starling') =>
    new CommandError(
      'usage',
      `nothing was changed, because ${cause}; run: ${launcherOf(image, securityOptions)} ${words.map(quoteShellWord).join(' ')}`,
    )
  const failure = await tryConnect(defaultDockerSocket)
  if (isNoListenerError(failure)) throw refusal("this container lacks Docker's socket")
  if (isConfined && errorCodeOf(failure) === 'EACCES')
    throw refusal("SELinux denies this container Docker's socket")
  const own = await dockerd.inspectOwnContainer()
  if (!own) throw refusal('the socket is not that of the Docker that runs this container')
  if (own.HostConfig.NetworkMode !== 'host')
    throw refusal("this container is not on the host's network", own.Config.Image)
  if (own.Name === `/${agentContainerName}` && own.Config.Cmd?.[0] === words[0])
    throw refusal(`the agent's container needs the name ${agentContainerName}`, own.Config.Image)
  return own
}

/** These flags would contradict the definition of the agent's container. */
const reservedFlags = ['--config', '--docker-plugin', '--docker-socket', '--socket', '--state-dir']

async function assertMayInstall(dockerd: Dockerd, args: readonly string[]): Promise<void> {
  const reserved = reservedFlags.find((flag) => args.some((arg) => arg.split('=')[0] === flag))
  if (reserved)
    throw new CommandError('usage', `the agent's container sets ${reserved} itself: leave it out`)
  if ((await dockerd.securityOptions()).includes('name=rootless'))
    throw new CommandError('usage', `${rootlessDockerMessage.cause}: ${rootlessDockerMessage.fix}`)
  // `up` and `down` remove containers with these names, and the operator may have given one to a container of their own.
  for (const name of [
    agentContainerName,
    previousContainerName,
    setupContainerName,
    resolverContainerName,
    previousResolverName,
  ]) {
    const existing = await dockerd.inspect(name)
    if (!existing || existing.Config.Labels?.[definitionLabel]) continue
    const fix =
      name === agentContainerName
        ? 'see "Move over from Compose" in docs/reference/container.md'
        : `run docker rename ${name} ${name}.old`
    throw new CommandError(
      'already-running',
      `nothing was changed, because starling up did not make the container ${name}: ${fix}`,
    )
  }
}

function dockerSocketOnHost({ Mounts }: Container): string {
  const inRun = (path: string) => path.replace(/^\/var\/run\//, '/run/')
  const mount = Mounts.find(({ Destination }) => inRun(Destination) === defaultDockerSocket)
  return inRun(mount?.Source ?? defaultDockerSocket)
}

/** A setup container outlives a launcher that was killed, and finishes its work. */
async function waitForEarlierSetup(dockerd: Dockerd): Promise<void> {
  const earlier = await dockerd.inspect(setupContainerName)
  if (!earlier) return
  if (earlier.State.Running) console.error('starling: waiting for an earlier up or down to finish')
  // Docker refuses to remove a container that it is already removing.
  else await dockerd.remove(earlier.Id).catch(() => undefined)
  await dockerd.waitForRemoval(earlier.Id)
}

/** A .env for the compose file has these variables, which an installation by `starling up` does without. */
const ignoredVariables = /^STARLING_(IMAGE|NETNS_MODE|DOCKER_PLUGIN|DOCKER_SOCKET|CONFIG)$/

/** Passes on the settings in the environment. The invitation joins them, so that no process list shows it. */
async function argumentsForSetup(
  command: 'up' | 'down',
  args: readonly string[],
): Promise<{ words: readonly string[]; variables: SetupTask['variables'] }> {
  const settings = Object.entries(process.env).flatMap(([name, value = '']) =>
    name.startsWith(environmentVariablePrefix) && !ignoredVariables.test(name)
      ? [[name, value] as const]
      : [],
  )
  const variables = Object.fromEntries(settings)
  if (command === 'down') return { words: args, variables }
  const { text, rest } = await readInvitation(args)
  return {
    words: rest,
    variables: { ...variables, ...(text !== undefined && { [invitationEnvVarName]: text }) },
  }
}

async function runSetup(dockerd: Dockerd, site: Site, task: SetupTask): Promise<number> {
  // The setup container may not have started yet, or have ended already.
  const interrupt = () => void dockerd.terminate(setupContainerName).catch(() => undefined)
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, interrupt)
  return dockerd.run(setupContainerName, defineSetupContainer(site, task), (stream, bytes) =>
    process[stream].write(bytes),
  )
}

async function findEmptyVolumes(
  dockerd: Dockerd,
  site: Site,
  volumes: readonly string[],
): Promise<string[]> {
  if (volumes.length === 0) return []
  const paths = volumes.map((volume) => mountPointByVolume.get(volume) ?? '')
  const script =
    'console.log(process.argv.slice(1).filter((path) => !fs.readdirSync(path).length).join())'
  const task = {
    command: ['node', '-e', script, ...paths],
    variables: {},
    volumes,
    isReadOnly: true,
  }
  let output = ''
  await dockerd.run(setupContainerName, defineSetupContainer(site, task), (stream, bytes) => {
    if (stream === 'stdout') output += bytes
  })
  const empty = output.trim().split(',')
  return volumes.filter((_, at) => empty.includes(paths[at] ?? ''))
}
