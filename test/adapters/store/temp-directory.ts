/** Creates directories and child processes for the store's tests. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Runs `use` with an empty directory, and removes it afterwards. */
export async function withTempDirectory<T>(use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), 'starling-store-'))
  try {
    return await use(directory)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

const writerScript = fileURLToPath(new URL('./writer.ts', import.meta.url))

/** Starts a process that writes into `directory`. See writer.ts for the modes. */
export const spawnStoreWriter = (mode: string, directory: string): ChildProcess =>
  spawn(process.execPath, [writerScript, mode, directory], { stdio: ['ignore', 'pipe', 'inherit'] })

/** Like `spawnStoreWriter`, but on a tmpfs that is mounted at `directory` for that process only. */
export const spawnStoreWriterOnTmpfs = (
  mount: { readonly options: string; readonly mode: string },
  directory: string,
): ChildProcess =>
  spawn(
    'unshare',
    [
      '--mount',
      'sh',
      '-ec',
      'mount -t tmpfs -o "$1" tmpfs "$2"; exec "$3" "$4" "$5" "$2"',
      'sh',
      mount.options,
      directory,
      process.execPath,
      writerScript,
      mount.mode,
    ],
    { stdio: ['ignore', 'pipe', 'inherit'] },
  )

/** Resolves with everything that the process has printed, once it ends. */
export async function collectProcessOutput(child: ChildProcess): Promise<string> {
  const parts: Buffer[] = []
  child.stdout?.on('data', (part: Buffer) => parts.push(part))
  await once(child, 'close')
  return Buffer.concat(parts).toString()
}
