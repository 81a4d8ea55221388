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
    const sight: NamespaceSnapshot = { nameOf: once(readName), view: once(readView) }
    return Promise.all(questions.map((question) => answer(question, sight)))
  },
}

/**
 * True if the agent can inspect all processes. Without that access, it cannot tell when a container with an unnamed
 * network namespace has exited.
 */
export const canInspectProcesses = async (): Promise<boolean> => (await readProcesses()).isWhole

async function answer(
  question: ContainerLivenessQuery,
  sight: NamespaceSnapshot,
): Promise<ContainerLivenessResult> {
  const { address, path, inode } = question
  const place = isProcessNamespacePath(path) ? processes : dirname(path)
  const by = await sight.nameOf(place)
  if ((await inodeOf(path)) === inode) return { address, life: 'alive', by }
  const view = await sight.view(place)
  // The path no longer leads to the container's namespace. The namespace may still exist under another name, or be in
  // use by a process.
  const isThere = view.inodes.has(inode) || (await sight.view(processes)).inodes.has(inode)
  if (isThere) return { address, life: 'elsewhere', by }
  return { address, life: view.isWhole ? 'gone' : 'unknown', by }
}

/** Unnamed network namespaces can only be found through their processes, in this directory. */
const processes = '/proc'
const first = '1'
/** The error codes that mean that a process has exited. */
const ended = ['ENOENT', 'ESRCH']

interface View {
  /** Existing namespaces as `device:inode`. */
  readonly inodes: ReadonlySet<string>
  /** True if `inodes` is complete. Only then does a missing entry prove that a namespace does not exist. */
  readonly isWhole: boolean
}

const unknownView: View = { inodes: new Set(), isWhole: false }

/** A lazy snapshot of the host's namespaces. Each directory is read at most once. */
interface NamespaceSnapshot {
  /**
   * Returns an id for the directory `place`, made of its path and inode. For /proc, the inode is that of the agent's
   * pid namespace. Returns an empty string if the directory is inaccessible.
   */
  nameOf(place: string): Promise<string>
  view(place: string): Promise<View>
}

function once<T>(read: (place: string) => Promise<T>): (place: string) => Promise<T> {
  const known = new Map<string, Promise<T>>()
  return (place) => {
    const result = known.get(place) ?? read(place)
    known.set(place, result)
    return result
  }
}

const readView = (place: string): Promise<View> =>
  place === processes ? readProcesses() : readDirectory(place)

async function readName(place: string): Promise<string> {
  const inode = await inodeOf(place === processes ? '/proc/self/ns/pid' : place)
  return inode === undefined ? '' : `${place} ${inode}`
}

async function readDirectory(path: string): Promise<View> {
  try {
    const own = await stat(path)
    const inodes = new Set<string>()
    let isWhole = true
    for (const { inode } of await inodesOf(await readdir(path), (name) => join(path, name))) {
      // A named network namespace is a mount point, so its device number should differ from the directory's. Equal
      // numbers mean that the agent cannot see the host's mounts, so the list of namespaces is incomplete.
      if (inode === undefined || inode.startsWith(`${own.dev}:`)) isWhole = false
      else inodes.add(inode)
    }
    return { inodes, isWhole }
  } catch {
    // The directory is missing or unreadable, so we cannot tell which network namespaces exist.
    return unknownView
  }
}

async function readProcesses(): Promise<View> {
  try {
    const inodes = new Set<string>()
    const names = (await readdir(processes)).filter((name) => /^[0-9]+$/.test(name))
    // If pid 1 is not listed, /proc is hiding other users' processes, so the list is incomplete.
    let isWhole = names.includes(first)
    const found = await inodesOf(names, (name) => join(processes, name, 'ns/net'))
    for (const { name, inode, why = '' } of found) {
      if (inode !== undefined) inodes.add(inode)
      // If a process cannot be inspected, its namespace is unknown and the list is incomplete. Two cases are harmless:
      // a process that has exited, and pid 1, which is always in the host's namespace.
      else if (!ended.includes(why) && name !== first) isWhole = false
    }
    return { inodes, isWhole }
  } catch {
    // /proc is hidden, so nothing is known.
    return unknownView
  }
}

/**
 * Stats all paths concurrently. Sequential calls would each wait for a turn of the event loop, which is slow in a busy
 * agent.
 */
const inodesOf = (
  names: readonly string[],
  pathOf: (name: string) => string,
): Promise<{ name: string; inode?: string; why?: string }[]> =>
  Promise.all(names.map(async (name) => ({ name, ...(await inodeOrWhy(pathOf(name))) })))

const inodeOf = async (path: string): Promise<string | undefined> => (await inodeOrWhy(path)).inode

async function inodeOrWhy(path: string): Promise<{ inode?: string; why?: string }> {
  try {
    const { dev, ino } = await stat(path)
    return { inode: `${dev}:${ino}` }
  } catch (error) {
    return { why: errorCodeOf(error) }
  }
}
