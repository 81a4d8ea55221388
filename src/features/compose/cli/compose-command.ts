/** Implements `starling compose`. A command that starts no container goes straight to Compose, and needs no agent. */

import { buffer } from 'node:stream/consumers'
import type { CliFeatures } from '../../../cli/feature.ts'
import { CommandError, exitCode } from '../../../cli/session.ts'
import { AgentCalls } from './agent-calls.ts'
import {
  hasAnyFlag,
  hasFlag,
  type Invocation,
  parseInvocation,
  valuesOf,
  withoutOptions,
} from './arguments.ts'
import { ComposeExit, DockerCompose } from './docker-compose.ts'
import { type CommandContext, gatherFindings } from './findings.ts'
import { defaultDockerHost, findDockerEndpoint, localHost } from './host.ts'
import { loadProject } from './load-project.ts'
import { forget, passThrough } from './pass-through.ts'
import { runWithOverride, startAgain } from './run-with-override.ts'

const commandsWithOverride = ['up', 'create', 'start', 'restart', 'run', 'scale', 'watch', 'config']
const commandsWithoutDocker = ['', 'config', 'version']
/** With these, `config` does not print the resulting file. */
const listingFlags =
  'environment images models networks no-interpolate profiles q quiet services variables volumes'.split(
    ' ',
  )

export async function run(args: readonly string[], features: CliFeatures): Promise<number> {
  try {
    await dispatch(args, features)
    return exitCode.success
  } catch (thrown) {
    if (!(thrown instanceof ComposeExit)) throw thrown
    process.stderr.write(thrown.message)
    return thrown.exitCode
  }
}

async function dispatch(args: readonly string[], features: CliFeatures): Promise<void> {
  if (args[0] === 'dial-stdio') return (await import('./ssh/relay.ts')).relay()
  const written = parseInvocation(args)
  const { command } = written
  const isCluster = hasFlag(written.globals, 'cluster')
  const invocation = { ...written, isCluster, globals: withoutOptions(written.globals, 'cluster') }
  const { globals, options } = invocation
  const input = valuesOf(globals, 'file').includes('-') ? await buffer(process.stdin) : undefined
  const plain = new DockerCompose(input)
  // Compose prints its help, or says what is missing.
  if (invocation.isCutShort || hasAnyFlag([...globals, ...options], 'help', 'h'))
    return plain.run({ words: args.filter((word) => word !== '--cluster') })
  const needsAgent = isCluster || command === 'forget' || needsOverride(invocation)
  const endpoint = await findDockerEndpoint().catch((thrown) => {
    if (needsAgent) throw thrown
    return ''
  })
  // The agent knows nothing of any other Docker.
  const isOurs = /^(unix|ssh):\/\//.test(endpoint)
  if (!needsAgent && (!isOurs || commandsWithoutDocker.includes(command)))
    return plain.run({ words: args })
  if (!isOurs)
    throw new CommandError(
      'usage',
      `docker is set to ${endpoint}: set DOCKER_HOST to ssh://HOST, or to ${defaultDockerHost}`,
    )
  await using connections = new AsyncDisposableStack()
  const host = endpoint.startsWith('ssh://')
    ? await (await import('./ssh/connect.ts')).connectHost(
        { destination: endpoint },
        connections,
        plain.interruption,
      )
    : localHost(endpoint)
  const compose = host.isRemote ? plain.with({ socket: host.dockerSocket }) : plain
  const context = { invocation, compose, host, agent: new AgentCalls(features, host) }
  if (!isCluster) return await runOnHost(context, args)
  const { runOnCluster } = await import('./cluster/cluster-command.ts')
  await runOnCluster(context, connections)
}

async function runOnHost(context: CommandContext, args: readonly string[]): Promise<void> {
  const { invocation } = context
  const { command, options } = invocation
  if (command === 'move' || command === 'drain')
    throw new CommandError(
      'usage',
      `${command} acts on several hosts: write starling compose --cluster ${command}`,
    )
  if (command === 'forget' && withoutOptions(options, 'dry-run').length > 0)
    throw new CommandError(
      'usage',
      'forget has no options: write starling compose forget [SERVICE...]',
    )
  if (command === 'forget') return forget(context)
  if (!needsOverride(invocation)) return passThrough(context, args)
  if (command === 'start' || command === 'restart') return startAgain(context, args)
  return runWithOverride(await gatherFindings(context, loadProject(context.compose, invocation)))
}

function needsOverride({ command, options, operands }: Invocation): boolean {
  if (command === 'config') return !hasAnyFlag(options, ...listingFlags)
  if (command === 'run' || command === 'scale') return operands.length > 0
  return commandsWithOverride.includes(command)
}
