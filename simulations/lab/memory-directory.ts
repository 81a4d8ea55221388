/**
 * Keeps temporary files in memory. On a shared disk one fsync can take seconds, and the agents under test would report
 * that as a problem.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, rmSync, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const tmpfsMagic = 0x01021994
/**
 * A tmpfs is used only if it has this much free space. With less, tests are more likely to fail from a full tmpfs than
 * from a slow disk. A container's /dev/shm, for example, has only 64 MB.
 */
const freeBytesMin = 2 ** 30
/**
 * The name prefix of the temporary directory. It is short because the directory holds Unix sockets, whose paths are
 * limited to 107 bytes.
 */
const directoryPrefix = 'starling.'

/**
 * Points TMPDIR at a tmpfs for this process and its children, until this process exits. As root, mounts a new tmpfs.
 * Otherwise uses a directory in /dev/shm. If neither works, prints a warning and leaves the files on disk.
 */
export function keepTemporaryFilesInMemory(): void {
  if (isUsableTmpfs(tmpdir())) return
  const directory =
    mountTmpfs() ?? (isUsableTmpfs('/dev/shm') ? createScratchDirectory('/dev/shm') : undefined)
  if (directory) process.env.TMPDIR = directory
  else console.error(`${tmpdir()} is no tmpfs with 1 GB free, so a slow disk can fail tests`)
}

function mountTmpfs(): string | undefined {
  if (process.getuid?.() !== 0) return undefined
  const directory = createScratchDirectory(tmpdir())
  const { status } = spawnSync('mount', ['-t', 'tmpfs', 'tmpfs', directory])
  return status === 0 ? directory : undefined
}

/** Whether a directory is a tmpfs with enough space and without `noexec`, since tests run programs from it. */
function isUsableTmpfs(directory: string): boolean {
  if (!existsSync(directory)) return false
  const { type, bavail, bsize } = statfsSync(directory)
  if (type !== tmpfsMagic || bavail * bsize < freeBytesMin) return false
  const { status, stdout } = spawnSync('findmnt', ['-no', 'OPTIONS', '--target', directory])
  return status === 0 && !stdout.includes('noexec')
}

/**
 * Creates a scratch directory for this process in `parent`. Also removes the directories that killed processes left
 * behind. On a tmpfs, they would otherwise occupy memory until the next boot.
 */
function createScratchDirectory(parent: string): string {
  const ours = `${directoryPrefix}${process.getuid?.()}.`
  for (const name of readdirSync(parent).filter((each) => each.startsWith(ours))) {
    const pid = Number(name.slice(ours.length))
    if (pid === process.pid || (pid > 0 && !existsSync(`/proc/${pid}`)))
      unmountAndRemove(join(parent, name))
  }
  const directory = join(parent, `${ours}${process.pid}`)
  mkdirSync(directory)
  process.once('exit', () => unmountAndRemove(directory))
  return directory
}

function unmountAndRemove(directory: string): void {
  // This fails harmlessly if nothing is mounted there.
  spawnSync('umount', ['--lazy', '--no-canonicalize', directory])
  rmSync(directory, { recursive: true, force: true })
}
