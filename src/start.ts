/** Starts the agent or the command line. */

import { enableCompileCache, flushCompileCache, getCompileCacheDir } from 'node:module'
import { constants } from 'node:os'
import { join } from 'node:path'
import { memoryShortage } from './adapters/host/memory.ts'
import type { Feature } from './features/feature.ts'

/** A function, because the agent must handle signals before anything else is loaded. */
type LoadList = () => Promise<{ readonly features: readonly Feature[] }>

export async function start(loadList: LoadList): Promise<void> {
  keepCompiledCode()
  const args = process.argv.slice(2)
  const [command, ...rest] = args
  const isAgent = command === 'agent' && !rest.includes('--help') && !rest.includes('-h')
  process.exitCode = await (isAgent ? agent(rest, loadList) : cli(args, loadList))
}

async function cli(args: readonly string[], loadList: LoadList): Promise<number> {
  const [{ runCli }, { features }] = await Promise.all([import('./cli/cli.ts'), loadList()])
  return runCli(args, features)
}

async function agent(args: readonly string[], loadList: LoadList): Promise<number> {
  const stop = signalled()
  const shortage = memoryShortage()
  if (shortage !== undefined) {
    console.error(`starling: ${shortage}`)
    return 1
  }
  const { agentCommand } = await import('./daemon/agent-command.ts')
  // Everything is closed and stored by now. Open handles of libraries must not keep the process alive.
  const outcome = await agentCommand(args, stop, loadList)
  // A caller inside the container must still get its answer.
  if (outcome === 0) {
    const { callersEnded } = await import('./adapters/host/callers.ts')
    await callersEnded()
  }
  return typeof outcome === 'string' ? endBy(outcome) : process.exit(outcome)
}

/**
 * The exit status tells supervisors whether to start the agent again. A stopped agent returns with its host. One that
 * has left ends with 0 and does not return. systemd treats an end by the signal as clean, and dockerd restarts
 * containers at boot only if they ended with a code other than 0.
 */
function endBy(signal: NodeJS.Signals): never {
  flushCompileCache()
  process.removeAllListeners(signal)
  process.kill(process.pid, signal)
  // PID 1 in a container ignores signals without a handler.
  process.exit(128 + constants.signals[signal])
}

/**
 * Keeps compiled code for the next start, and for a Node that reads the kernel's notifications. It is stored next to
 * the code itself, because whoever can write there could run code as root. If the directory is not writable, nothing is
 * kept.
 */
function keepCompiledCode(): void {
  // Source files change all the time during development.
  if (import.meta.filename.endsWith('.ts')) return
  enableCompileCache(join(import.meta.dirname, 'cache'))
  const directory = getCompileCacheDir()
  if (directory) process.env.NODE_COMPILE_CACHE ??= directory
}

/** Must run first, because the kernel drops signals to PID 1 in a container until there is a handler. */
function signalled(): AbortSignal {
  const stop = new AbortController()
  for (const signal of ['SIGTERM', 'SIGINT'] as const) process.on(signal, () => stop.abort(signal))
  return stop.signal
}
