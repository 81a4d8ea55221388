/** Runs iproute2. Every call starts one `ip` process. */

import { execFileSync } from 'node:child_process'
import { requirePackages, run } from './programs.ts'
import { interruptSignal } from './run-with-cleanup.ts'

/** Checks that this process runs as root and that iproute2 is installed. Throws an error that names what is missing. */
export function requireRootAndIproute(): void {
  if (process.getuid?.() !== 0)
    throw new Error('network namespaces need root: run this as root (sudo)')
  requirePackages(['iproute2'])
}

/** Runs an `ip` command whose words are separated by blanks. Resolves with its output. */
export const ip = (command: string): Promise<string> => run(['ip', ...command.split(' ')])

export const runInNamespace = (namespace: string, ...command: readonly string[]): Promise<string> =>
  run(['ip', 'netns', 'exec', namespace, ...command])

/** Returns the present IPv4 address of the host's eth0. */
export async function eth0AddressIn(host: { readonly ip: typeof ip }): Promise<string> {
  return /inet ([\d.]+)/.exec(await host.ip('-4 address show dev eth0'))?.[1] ?? ''
}

/** Creates a network namespace with a working loopback interface. */
export async function addNamespace(name: string): Promise<void> {
  // Create the namespace synchronously, right after the interrupt check. With an `await` in between, an interrupt's
  // cleanup could run first and miss the new namespace.
  interruptSignal.throwIfAborted()
  execFileSync('ip', ['netns', 'add', name], { stdio: 'pipe' })
  await ip(`-n ${name} link set lo up`)
}

export interface IpRouteEntry {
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
): Promise<IpRouteEntry[]> {
  const text = await ip(`-${family} -j -n ${namespace} route show ${filter}`.trim())
  return JSON.parse(text || '[]') as IpRouteEntry[]
}

/** Returns the names of namespaces that start with `prefix`. */
export async function namespacesWithPrefix(prefix: string): Promise<string[]> {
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
