/** Runs starling with a different `nft` binary from the one installed on this machine. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { executable } from '../../simulations/lab/host.ts'

/**
 * Writes a wrapper script that runs starling with the given `nft` command on its PATH, and returns the script's path.
 */
export async function writeLauncherWithCustomNft(
  nft: readonly string[],
  directory: string,
): Promise<string> {
  const programs = join(directory, 'bin')
  await mkdir(programs, { recursive: true })
  const script = (name: string, command: string) =>
    writeFile(join(programs, name), `#!/bin/sh\n${command} "$@"\n`, { mode: 0o755 })
  await script('nft', `exec ${nft.join(' ')}`)
  await script('starling', `PATH=${programs}:$PATH exec '${executable}'`)
  return join(programs, 'starling')
}
