/**
 * Lets container runtimes work inside a container on cgroup v2, as in a job of GitHub's. The container's top cgroup
 * holds its processes, and the kernel gives controllers only to the children of a cgroup that holds none.
 */

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const top = '/sys/fs/cgroup'
const leaf = join(top, 'init')
/** A process that forks during the move leaves its child behind, so the move is repeated. */
const movesMax = 20

/** The kernel's true root may hold processes. Unlike all other cgroups of v2, it has no type. */
export const blocksNestedContainers = (): boolean =>
  existsSync(join(top, 'cgroup.type')) && readWords('cgroup.procs').length > 0

/** Moves all processes of this container to a child cgroup, and enables all controllers. Throws if that fails. */
export function enableNestedContainers(): void {
  mkdirSync(leaf, { recursive: true })
  for (let moves = 0; moves < movesMax && blocksNestedContainers(); moves += 1)
    for (const pid of readWords('cgroup.procs')) moveToLeaf(pid)
  const controllers = readWords('cgroup.controllers').map((name) => `+${name}`)
  writeFileSync(join(top, 'cgroup.subtree_control'), controllers.join(' '))
}

function moveToLeaf(pid: string): void {
  try {
    writeFileSync(join(leaf, 'cgroup.procs'), pid)
  } catch (error) {
    const hasEnded = error instanceof Error && 'code' in error && error.code === 'ESRCH'
    if (!hasEnded) throw error
  }
}

const readWords = (file: string): string[] =>
  readFileSync(join(top, file), 'utf8').match(/\S+/g) ?? []
