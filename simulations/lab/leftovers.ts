/**
 * Cleans up after a test's dockerd when the daemon or its parent process has been killed. Removes the remaining
 * processes, mounts, namespaces and control groups.
 */

import { readdir, readFile, rm, rmdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { ip, namespacesWithPrefix, pidsIn } from './iproute.ts'
import { run } from './programs.ts'

export interface DockerdLocation {
  /** The network namespace. The control group of the containers has the same name. */
  readonly namespace: string
  readonly directory: string
}

/**
 * Removes everything that a dockerd left behind. Killing repeats until no process is left, because new processes may
 * start meanwhile.
 */
export async function removeDockerdLeftovers(location: DockerdLocation): Promise<void> {
  const hasNamespace = (await namespacesWithPrefix(location.namespace)).includes(location.namespace)
  for (let left = await leftoverPids(location, hasNamespace); left.length > 0; ) {
    for (const pid of left) kill(pid)
    left = await leftoverPids(location, hasNamespace)
  }
  await unmountAllBelow(location.directory)
  if (hasNamespace) await ip(`netns del ${location.namespace}`)
  await removeControlGroups(location.namespace)
  await rm(location.directory, { recursive: true, force: true })
}

/** Lists the pids to kill. The daemon and its shims are found by network namespace, the containers by control group. */
async function leftoverPids(location: DockerdLocation, hasNamespace: boolean): Promise<number[]> {
  const found = hasNamespace ? await pidsIn(location.namespace) : []
  for (const name of await readdir('/proc')) {
    if (!/^[0-9]+$/.test(name)) continue
    const groups = await readFile(`/proc/${name}/cgroup`, 'utf8').catch(fallbackIfMissing(''))
    if (groups.includes(`/${location.namespace}/`)) found.push(Number(name))
  }
  return found
}

/** Removes all namespaces with this prefix and their processes, including those of killed runs. */
export async function removeNamespaces(prefix: string): Promise<void> {
  const found = await namespacesWithPrefix(prefix)
  for (const namespace of found) {
    for (const pid of await pidsIn(namespace)) kill(pid)
    await ip(`netns del ${namespace}`)
  }
  // Repeat, because more namespaces may have been created meanwhile.
  if (found.length > 0) await removeNamespaces(prefix)
}

/** Unmounts everything below the directory. */
export async function unmountAllBelow(directory: string): Promise<void> {
  for (const mounted of await mountsBelow(directory)) {
    await run(['umount', '--lazy', mounted])
  }
}

/** Lists the mount points below the directory, deepest first. */
async function mountsBelow(directory: string): Promise<string[]> {
  const table = await readFile('/proc/self/mountinfo', 'utf8')
  return table
    .split('\n')
    .map((line) => line.split(' ')[4] ?? '')
    .filter((mounted) => mounted.startsWith(`${directory}/`))
    .sort()
    .reverse()
}

/** Removes a control group and its children. Docker removes the groups of its containers, but not their parent. */
export async function removeControlGroups(name: string): Promise<void> {
  const root = '/sys/fs/cgroup'
  for (const entry of [basename(root), ...(await readdir(root))]) {
    const top = entry === basename(root) ? join(root, name) : join(root, entry, name)
    for (const group of await listControlGroups(top)) await rmdir(group)
  }
}

async function listControlGroups(top: string): Promise<string[]> {
  const entries = await readdir(top, { withFileTypes: true }).catch(fallbackIfMissing(undefined))
  if (!entries) return []
  const below = entries.filter((entry) => entry.isDirectory())
  const nested = await Promise.all(below.map(({ name }) => listControlGroups(join(top, name))))
  return [...nested.flat(), top]
}

export function kill(pid: number, signal: NodeJS.Signals = 'SIGKILL'): void {
  try {
    process.kill(pid, signal)
  } catch (error) {
    // The process has already ended.
    fallbackIfMissing(undefined)(error)
  }
}

/**
 * Creates a `catch` handler that returns `fallback` if the process or file does not exist, or if the error has one of
 * `codes`. It rethrows other errors.
 */
export function fallbackIfMissing<T>(
  fallback: T,
  codes: readonly string[] = [],
): (error: unknown) => T {
  return (error) => {
    const { code = '' } = error as NodeJS.ErrnoException
    if (['ENOENT', 'ESRCH', 'ENOTDIR', ...codes].includes(code)) return fallback
    throw error
  }
}
