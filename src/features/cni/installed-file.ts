/** Writes files atomically into a container runtime's directories, so that the runtime never sees a partial file. */

import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readFile, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { createNewFileAtomically, replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { CodedError, errorCodeOf } from '../../ports/errors.ts'
import { ipamPluginName } from './wire/conflist.ts'

export interface InstalledFiles {
  readonly files: readonly string[]
  /** They go after the files, if they are empty by then. */
  readonly directories: readonly string[]
  /** The files that use or resemble starling's, but that the operator has written or changed. */
  readonly kept: readonly string[]
}

/** An installation failed. Files that were already written remain, which is harmless. */
export class InstallationError extends CodedError<
  'no-plugin' | 'no-bridge-plugin' | 'no-common-version' | 'foreign' | 'unwritable'
> {}

/** Replaces a file, unless its contents and mode are already correct. */
export function replaceIfChanged(
  path: string,
  contents: string | Buffer,
  mode: number,
): Promise<void> {
  return rethrowAsInstallationError(async () => {
    if (existsSync(path)) {
      const isSame = (await readFile(path)).equals(Buffer.from(contents))
      if (isSame && ((await stat(path)).mode & 0o777) === mode) return
    }
    await replaceFileAtomically(path, contents, mode, await temporaryPathFor(path))
  })
}

/**
 * Creates a file if it is missing. Never overwrites one, not even a file that another installer creates concurrently.
 */
export const createIfMissing = (path: string, contents: Buffer, mode: number): Promise<void> =>
  rethrowAsInstallationError(async () =>
    createNewFileAtomically(path, contents, mode, await temporaryPathFor(path)).catch((thrown) => {
      if (errorCodeOf(thrown) !== 'EEXIST') throw thrown
    }),
  )

export async function rethrowAsInstallationError(write: () => Promise<void>): Promise<void> {
  try {
    await write()
  } catch (thrown) {
    if (!(thrown instanceof Error && 'code' in thrown)) throw thrown
    throw new InstallationError('unwritable', `${thrown.message}: let starling write there`)
  }
}

export const isTemporaryFile = (name: string): boolean =>
  /^\.[0-9a-f-]{36}\.(.*)$/.exec(name)?.[1] === ipamPluginName

/** Returns a temporary path next to `path`, with a name that runtimes ignore. */
async function temporaryPathFor(path: string): Promise<string> {
  await mkdir(dirname(path), { recursive: true })
  return join(dirname(path), `.${randomUUID()}.${ipamPluginName}`)
}
