/** Finds out from the host's network namespaces whether containers are alive. */

import { readdir, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { ContainerLivenessQuery, ContainerLivenessResult } from '../../core/addresses/lease.ts'
import type { ContainerInspector } from '../../ports/containers.ts'
import { errorCodeOf } from '../../ports/errors.ts'

/**
 * True for a path such as `/proc/4711/ns/net`, which refers to an unnamed network namespace through one of its
 * processes.
 */
export const isProcessNamespacePath = (path: string): boolean =>
  /^\/proc\/[0-9]+\/ns\/net$/.test(path)

export const hostContainerInspector: ContainerInspector = {
  async inspect(questions) {
    const snapshot: NamespaceSnapshot = {
      directoryId: memoizeByDirectory(readDirectoryId),
      view: memoizeByDirectory(readNamespaces),
    }
    return Promise.all(questions.map((query) => checkLiveness(query, snapshot)))
  },
}

/**
 * True if the agent can inspect all processes. Without that access, it cannot tell when a container with an unnamed
 * network namespace has exited.
 */
export const canInspectProcesses = async (): Promise<boolean> =>
  (await readProcessNamespaces()).isComplete

async function checkLiveness(
  query: ContainerLivenessQuery,
  snapshot: NamespaceSnapshot,
): Promise<ContainerLivenessResult> {
  const { address, path, inode } = query
  const directory = isProcessNamespacePath(path) ? procDirectory : dirname(path)
  const by = await snapshot.directoryId(directory)
  if ((await inodeOf(path)) === inode) return { address, life: 'alive', by }
  const view = await snapshot.view(directory)
  // The path no longer leads to the container's namespace. The namespace may still exist under another name, or be in
  // use by a process.
  const isThere = view.inodes.has(inode) || (await snapshot.view(procDirectory)).inodes.has(inode)
  if (isThere) return { address, life: 'elsewhere', by }
  return { address, life: view.isComplete ? 'gone' : 'unknown', by }
}

/** Unnamed network namespaces can only be found through their processes, in this directory. */
const procDirectory = '/proc'
const initPid = '1'
/** The error codes that mean that a process has exited. */
const processExitedCodes = ['ENOENT', 'ESRCH']

interface NamespaceList {
  /** Existing namespaces as `device:inode`. */
  readonly inodes: ReadonlySet<string>
  /** True if `inodes` is complete. Only then does a missing entry prove that a namespace does not exist. */
  readonly isComplete: boolean
}

const unknownNamespaces: NamespaceList = { inodes: new Set(), isComplete: false }

/** A lazy snapshot of the host's namespaces. Each directory is read at most once. */
interface NamespaceSnapshot {
  /**
   * Returns an id that changes if the directory is replaced, or an empty string if it is inaccessible. The id of /proc
   * depends on the agent's pid namespace.
   */
  directoryId(place: string): Promise<string>
  view(place: string): Promise<NamespaceList>
}

function memoizeByDirectory<T>(read: (place: string) => Promise<T>): (place: string) => Promise<T> {
  const known = new Map<string, Promise<T>>()
  return (place) => {
    const result = known.get(place) ?? read(place)
    known.set(place, result)
    return result
  }
}

const readNamespaces = (place: string): Promise<NamespaceList> =>
  place === procDirectory ? readProcessNamespaces() : readNamedNamespaces(place)

async function readDirectoryId(place: string): Promise<string> {
  const inode = await inodeOf(place === procDirectory ? '/proc/self/ns/pid' : place)
  return inode === undefined ? '' : `${place} ${inode}`
}

async function readNamedNamespaces(path: string): Promise<NamespaceList> {
  try {
    const own = await stat(path)
    const inodes = new Set<string>()
    let isComplete = true
    for (const { inode } of await readInodes(await readdir(path), (name) => join(path, name))) {
      // A named network namespace is a mount point, so its device number should differ from the directory's. Equal
      // numbers mean that the agent cannot see the host's mounts, so the list of namespaces is incomplete.
      if (inode === undefined || inode.startsWith(`${own.dev}:`)) isComplete = false
      else inodes.add(inode)
    }
    return { inodes, isComplete }
  } catch {
    // The directory is missing or unreadable, so we cannot tell which network namespaces exist.
    return unknownNamespaces
  }
}

async function readProcessNamespaces(): Promise<NamespaceList> {
  try {
    const inodes = new Set<string>()
    const names = (await readdir(procDirectory)).filter((name) => /^[0-9]+$/.test(name))
    // If pid 1 is not listed, /proc is hiding other users' processes, so the list is incomplete.
    let isComplete = names.includes(initPid)
    const found = await readInodes(names, (name) => join(procDirectory, name, 'ns/net'))
    for (const { name, inode, why = '' } of found) {
      if (inode !== undefined) inodes.add(inode)
      // If a process cannot be inspected, its namespace is unknown and the list is incomplete. Two cases are harmless:
      // a process that has exited, and pid 1, which is always in the host's namespace.
      else if (!processExitedCodes.includes(why) && name !== initPid) isComplete = false
    }
    return { inodes, isComplete }
  } catch {
    // /proc is hidden, so nothing is known.
    return unknownNamespaces
  }
}

/**
 * Stats all paths concurrently. Sequential calls would each wait for a turn of the event loop, which is slow in a busy
 * agent.
 */
const readInodes = (
  names: readonly string[],
  pathOf: (name: string) => string,
): Promise<{ name: string; inode?: string; why?: string }[]> =>
  Promise.all(names.map(async (name) => ({ name, ...(await readInodeOrError(pathOf(name))) })))

const inodeOf = async (path: string): Promise<string | undefined> =>
  (await readInodeOrError(path)).inode

async function readInodeOrError(path: string): Promise<{ inode?: string; why?: string }> {
  try {
    const { dev, ino } = await stat(path)
    return { inode: `${dev}:${ino}` }
  } catch (error) {
    return { why: errorCodeOf(error) }
  }
}
