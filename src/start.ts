/** Starts the agent or the command line. */

import { enableCompileCache, flushCompileCache, getCompileCacheDir } from 'node:module'
import { constants } from 'node:os'
import { join } from 'node:path'
import { checkMemoryLimit } from './adapters/host/memory.ts'
import { hideSecretArguments } from './adapters/host/process-title.ts'
import type { Feature } from './features/feature.ts'

/** Loads the features lazily, because the agent must install its signal handlers before loading anything else. */
type FeatureLoader = () => Promise<{ readonly features: readonly Feature[] }>

export async function start(loadFeatures: FeatureLoader): Promise<void> {
  const args = process.argv.slice(2)
  hideSecretArguments(args)
  setUpCompileCache()
  const [command, ...rest] = args
  const isAgent = command === 'agent' && !rest.includes('--help') && !rest.includes('-h')
  process.exitCode = await (isAgent ? startAgent(rest, loadFeatures) : startCli(args, loadFeatures))
}

async function startCli(args: readonly string[], loadFeatures: FeatureLoader): Promise<number> {
  const [{ runCli }, { features }] = await Promise.all([import('./cli/cli.ts'), loadFeatures()])
  return runCli(args, features)
}

async function startAgent(args: readonly string[], loadFeatures: FeatureLoader): Promise<number> {
  const stop = createStopSignal()
  const memoryError = checkMemoryLimit()
  if (memoryError !== undefined) {
    console.error(`starling: ${memoryError}`)
    return 1
  }
  if (args.includes('--dry-run'))
    (await import('./cli/standard-output.ts')).guardStandardOutput(['agent'])
  const { runAgentCommand } = await import('./daemon/agent-command.ts')
  // By the time `runAgentCommand` returns, the agent has saved its state and closed everything. Exit explicitly below,
  // so that handles left open by libraries cannot keep the process alive.
  const outcome = await runAgentCommand(args, stop, loadFeatures)
  // Let a command such as `docker exec ... starling leave` finish before the container stops.
  if (outcome === 0) {
    const { waitForExecSessionsToEnd } = await import('./adapters/host/exec-sessions.ts')
    await waitForExecSessionsToEnd()
  }
  return typeof outcome === 'string' ? exitWithSignal(outcome) : process.exit(outcome)
}

/**
 * Exits by re-raising the signal that stopped the agent. systemd treats that as a clean stop. Docker sees a non-zero
 * exit code, and therefore starts the container again at the next boot. Exit code 0 is reserved for an agent that has
 * left the cluster and should stay down.
 */
function exitWithSignal(signal: NodeJS.Signals): never {
  flushCompileCache()
  process.removeAllListeners(signal)
  process.kill(process.pid, signal)
  // Reached when running as PID 1 in a container, where the kernel ignores the signal above. Exit with the code that a
  // shell would report.
  process.exit(128 + constants.signals[signal])
}

/**
 * Enables Node's compile cache, to speed up later starts. The cache is stored next to the code, so that only those who
 * can change the code can change the cache. Nothing is cached if that directory is read-only.
 */
function setUpCompileCache(): void {
  // Do not cache when running from the TypeScript sources, which change all the time during development.
  if (import.meta.filename.endsWith('.ts')) return
  enableCompileCache(join(import.meta.dirname, 'cache'))
  const directory = getCompileCacheDir()
  if (directory) process.env.NODE_COMPILE_CACHE ??= directory
}

/**
 * Returns an AbortSignal that fires on SIGTERM or SIGINT. Call this function first at start-up: in a container the
 * process may be PID 1, and the kernel drops signals to PID 1 until it has a handler.
 */
function createStopSignal(): AbortSignal {
  const stop = new AbortController()
  for (const signal of ['SIGTERM', 'SIGINT'] as const) process.on(signal, () => stop.abort(signal))
  return stop.signal
}
