/** Runs iproute2. Every call starts one `ip` process. */

import { execFile, execFileSync } from 'node:child_process'
import { promisify } from 'node:util'
import { lacking } from '../../setup/machine.ts'
import { interrupted } from './command.ts'

const run = promisify(execFile)

export class LabError extends Error {
  readonly code:
    | 'not-root'
    | 'no-iproute2'
    | 'ip-failed'
    | 'not-seen'
    | 'cni-failed'
    | 'prometheus-failed'
  constructor(code: LabError['code'], message: string) {
    super(message)
    this.code = code
  }
}

/** Throws a LabError that names what is missing. */
export function requireLabMachine(): void {
  if (process.getuid?.() !== 0) {
    throw new LabError('not-root', 'network namespaces need root: run this as root (sudo)')
  }
  if (lacking(['iproute2']).length > 0) {
    throw new LabError(
      'no-iproute2',
      'the command ip is missing: apt-get install iproute2, or npm run setup for all that tests need',
    )
  }
}

/** Runs an `ip` command whose words are separated by blanks. Resolves with its output. */
export async function ip(command: string): Promise<string> {
  try {
    const { stdout } = await run('ip', command.split(' '), { maxBuffer: 64 * 1024 * 1024 })
    return stdout
  } catch (error) {
    const reason =
      error instanceof Error && 'stderr' in error ? String(error.stderr).trim() : String(error)
    throw new LabError('ip-failed', `ip ${command}: ${reason}`)
  }
}

/** Creates a network namespace with a working loopback interface. */
export async function addNamespace(name: string): Promise<void> {
  // In one synchronous step, so that no namespace appears after the cleanup has looked for them.
  interrupted.throwIfAborted()
  execFileSync('ip', ['netns', 'add', name], { stdio: 'pipe' })
  await ip(`-n ${name} link set lo up`)
}

export interface ShownRoute {
  readonly dst: string
  readonly gateway?: string
  readonly dev?: string
  readonly protocol?: string
  readonly type?: string
  readonly metric?: number
}

/** Returns the routes in a namespace's main table. */
export async function routesIn(
  namespace: string,
  filter = '',
  family: 4 | 6 = 4,
): Promise<ShownRoute[]> {
  const text = await ip(`-${family} -j -n ${namespace} route show ${filter}`.trim())
  return JSON.parse(text || '[]') as ShownRoute[]
}

/** Returns the names of namespaces that start with `prefix`. */
export async function namespacesNamed(prefix: string): Promise<string[]> {
  const text = await ip('netns list')
  return text
    .split('\n')
    .map((line) => line.split(' ')[0] ?? '')
    .filter((name) => name.startsWith(prefix))
}

/** Returns the ids of the processes in a namespace. */
export async function pidsIn(namespace: string): Promise<number[]> {
  const text = await ip(`netns pids ${namespace}`)
  return text.split('\n').filter(Boolean).map(Number)
}
