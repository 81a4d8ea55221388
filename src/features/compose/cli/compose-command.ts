/** Implements `starling compose`. A command that starts no container goes straight to Compose, and needs no agent. */

import { buffer } from 'node:stream/consumers'
import type { CliFeatures } from '../../../cli/feature.ts'
import { CommandError, exitCode } from '../../../cli/session.ts'
import { hasLastingData } from '../core/plan/limits.ts'
import { parseProject } from '../core/plan/project.ts'
import { AgentCalls } from './agent-calls.ts'
import {
  hasFlag,
  type Invocation,
  isDryRun,
  parseInvocation,
  toWords,
  valuesOf,
  withoutOptions,
} from './arguments.ts'
import { ComposeExit, DockerCompose } from './docker-compose.ts'
import { findDefaultFiles } from './load-project.ts'
import { runWithOverride } from './run-with-override.ts'

const commandsWithOverride = ['up', 'create', 'start', 'restart', 'run', 'scale', 'watch', 'config']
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
  const invocation = parseInvocation(args)
  const { globals, command, options } = invocation
  const input = valuesOf(globals, 'file').includes('-') ? await buffer(process.stdin) : undefined
  const compose = new DockerCompose(input)
  const agent = new AgentCalls(features)
  if (command === 'forget' && withoutOptions(options, 'dry-run').length > 0)
    throw new CommandError(
      'usage',
      'forget has no options: write starling compose forget [SERVICE...]',
    )
  if (hasFlag([...globals, ...options], 'help', 'h')) return compose.run(args)
  if (needsOverride(invocation)) return runWithOverride({ invocation, compose, agent })
  if (command !== 'forget') await compose.run(args)
  const change = !isDryRun(invocation) && (await findServicesToForget(compose, invocation))
  if (change) await agent.assign(change)
}

function needsOverride({ globals, command, options, operands }: Invocation): boolean {
  if (command === 'config') return !hasFlag(options, ...listingFlags)
  if (command === 'run' || command === 'scale') return operands.length > 0
  // These two also work without a file, from the project's name.
  if (
    (command === 'start' || command === 'restart') &&
    globals.length > 0 &&
    withoutOptions(globals, 'project-name').length === 0
  )
    return findDefaultFiles(process.cwd()).length > 0
  return commandsWithOverride.includes(command)
}

/** While the data is still on this host, no other host may take its services for new. */
async function findServicesToForget(
  compose: DockerCompose,
  { globals, command, options, operands }: Invocation,
): Promise<{ project: string; remove: readonly string[] } | undefined> {
  const read = () =>
    compose.capture([...toWords(globals), 'config', '--format=json']).then(parseProject)
  if (command === 'forget' || (command === 'down' && operands.length > 0))
    return {
      project:
        valuesOf(globals, 'project-name').at(-1) ||
        process.env.COMPOSE_PROJECT_NAME ||
        (await read()).name,
      remove: operands.length > 0 ? operands : ['*'],
    }
  if (command !== 'down' || !hasFlag(options, 'volumes', 'v')) return undefined
  // Without its file, a project's data is unknown.
  const project = await read().catch(() => undefined)
  return project && !hasLastingData(project)
    ? { project: project.name, remove: [...project.services.keys()] }
    : undefined
}
