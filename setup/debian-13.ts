/** Installs Debian 13 into an archive, for the tests that boot it. apt needs it whole, with its packages configured. */

import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, rename, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { run } from '../simulations/lab/programs.ts'

/** Downloads it on first use. */
export async function debian13(packages: readonly string[]): Promise<string> {
  const digest = createHash('sha256').update(packages.join()).digest('hex').slice(0, 12)
  const archive = join(import.meta.dirname, `../node_modules/.cache/debian/trixie-${digest}.tar`)
  if (existsSync(archive)) return archive
  await mkdir(dirname(archive), { recursive: true })
  // An interrupted run must not leave half a system in its place.
  const draft = `${archive}.draft`
  await rm(draft, { force: true })
  const options = ['--quiet', '--variant=essential', '--format=tar', '--dpkgopt=force-unsafe-io']
  await run(['mmdebstrap', ...options, `--include=${packages.join()}`, 'trixie', draft], {
    timeoutMs: 600_000,
  })
  await rename(draft, archive)
  return archive
}
