/** Gives lab hosts a settings directory, and backs it up and restores it together with the state. */

import assert from 'node:assert/strict'
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { LabHost } from '../../simulations/lab/host.ts'

type Part = 'settings' | 'state'

export const settingsFileOf = (host: LabHost): string =>
  join(host.directory, 'settings/starling.yaml')

export const keyFileOf = (host: LabHost): string => join(host.directory, 'settings/cluster.key')

/** Writes what `starling up` would write. */
export async function writeSettings(host: LabHost, seed: LabHost): Promise<void> {
  await mkdir(join(host.directory, 'settings'), { recursive: true })
  await writeFile(keyFileOf(host), `${'12'.repeat(32)}\n`, { mode: 0o600 })
  await writeFile(
    settingsFileOf(host),
    `seed: ${seed.address}\nclusterKeyFile: ${keyFileOf(host)}\n`,
  )
}

/** Copies a stopped host's directories. Returns a function that puts the given ones back. */
export async function backUp(
  host: LabHost,
  copied: readonly Part[] = ['settings', 'state'],
): Promise<(...parts: Part[]) => Promise<void>> {
  const backup = await mkdtemp(join(host.directory, 'backup-'))
  const options = { recursive: true, filter: (path: string) => !path.endsWith('/lock') }
  for (const part of copied) await cp(join(host.directory, part), join(backup, part), options)
  return async (...parts) => {
    for (const part of parts) {
      await rm(join(host.directory, part), { recursive: true })
      await cp(join(backup, part), join(host.directory, part), options)
    }
  }
}

/** Runs `starling key rotate` on the first host, and its line on the others. Returns the line's argument. */
export async function rotateKey(hosts: readonly LabHost[], ...flags: string[]): Promise<string> {
  const [first = assert.fail('no host'), ...others] = hosts
  const { stdout, stderr } = await first.cli('key', 'rotate', ...flags)
  const word = /starling-key:\S+/.exec(stdout)?.[0] ?? assert.fail(stderr)
  for (const host of others) assert.equal((await host.cli('key', 'switch', word)).stderr, '')
  return word
}
