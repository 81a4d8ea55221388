/** Implements `starling compose`. A command that starts no container goes straight to Compose, and needs no agent. */

import { buffer } from 'node:stream/consumers'
import type { CliFeatures } from '../../../cli/feature.ts'
import { CommandError, exitCode } from '../../../cli/session.ts'
import { assignedServices } from '../core/plan/placement.ts'
import { AgentCalls } from './agent-calls.ts'
import {
  hasAnyFlag,
  type Invocation,
  parseInvocation,
  valuesOf,
  withoutOptions,
} from './arguments.ts'
import { ComposeExit, DockerCompose } from './docker-compose.ts'
import { type CommandContext, gatherFindings } from './findings.ts'
import { loadProject } from './load-project.ts'
import { forget, passThrough, worksByName } from './pass-through.ts'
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
  const context = { invocation, compose: new DockerCompose(input), agent: new AgentCalls(features) }
  if (command === 'forget' && withoutOptions(options, 'dry-run').length > 0)
    throw new CommandError(
      'usage',
      'forget has no options: write starling compose forget [SERVICE...]',
    )
  if (command === 'forget') return forget(context)
  // Compose prints its help, or says what is missing.
  if (invocation.isCutShort || hasAnyFlag([...globals, ...options], 'help', 'h'))
    return context.compose.run({ words: args })
  if (!needsOverride(invocation)) return passThrough(context, args)
  if (command === 'start' || command === 'restart') return startAgain(context, args)
  return runWithOverride(await gatherFindings(context, loadProject(context.compose, invocation)))
}

function needsOverride({ command, options, operands }: Invocation): boolean {
  if (command === 'config') return !hasAnyFlag(options, ...listingFlags)
  if (command === 'run' || command === 'scale') return operands.length > 0
  return commandsWithOverride.includes(command)
}

/** `start` and `restart` also work from a project's name, without a file or beside the file of another project. */
async function startAgain(context: CommandContext, args: readonly string[]): Promise<void> {
  const { invocation, compose, agent } = context
  const found = await gatherFindings(context, loadProject(compose, invocation)).catch((thrown) => {
    if (!(thrown instanceof ComposeExit) || compose.interruption.aborted) throw thrown
  })
  const isOtherFile =
    worksByName(context) &&
    assignedServices(found?.placements ?? []).some((name) => !found?.project.services.has(name))
  if (found && !isOtherFile) return runWithOverride(found)
  const missing = await agent.findMissingPermission()
  if (missing) throw new CommandError('unreachable', missing)
  return passThrough(context, args)
}
