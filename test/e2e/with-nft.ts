/** Runs starling with another nft than this machine's. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { executable } from '../../simulations/lab/host.ts'

/** Returns a program that takes starling's place. `nft`: the command that runs the other nft. */
export async function starlingWith(nft: readonly string[], directory: string): Promise<string> {
  const programs = join(directory, 'bin')
  await mkdir(programs, { recursive: true })
  const script = (name: string, command: string) =>
    writeFile(join(programs, name), `#!/bin/sh\n${command} "$@"\n`, { mode: 0o755 })
  await script('nft', `exec ${nft.join(' ')}`)
  await script('starling', `PATH=${programs}:$PATH exec '${executable}'`)
  return join(programs, 'starling')
}
