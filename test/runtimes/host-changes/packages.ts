/** Builds the packages that the tests of a host's changes install. */

import assert from 'node:assert/strict'
import { copyFile, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { makeDeb } from '../../../packaging/debian.ts'
import {
  checkOutEarlierVersion,
  latestReleaseCommit,
} from '../../../simulations/chaos/earlier-version.ts'
import type { Lab } from '../../../simulations/lab/lab.ts'
import { projectRoot } from '../../project-root.ts'
import { packageOptions } from '../docker-host.ts'

/** `AGAINST=COMMIT` tests that commit in place of this one, to show that the tests find its faults. */
export async function findSources(): Promise<Record<'new' | 'old', string>> {
  const { AGAINST } = process.env
  const own = AGAINST ? await checkOutEarlierVersion(AGAINST) : projectRoot
  const released = await checkOutEarlierVersion(latestReleaseCommit)
  assert.ok(own && released, 'this clone lacks the release: run git fetch --unshallow')
  return { new: own, old: released }
}

/** Returns the paths of `new.deb` and `old.deb`, which is the latest release. */
export async function buildPackages({ directory }: Lab): Promise<string[]> {
  const files: string[] = []
  for (const [name, project] of Object.entries(await findSources())) {
    const destination = join(directory, name)
    await mkdir(destination, { recursive: true })
    const builder: { makeDeb: typeof makeDeb } =
      project === projectRoot ? { makeDeb } : await import(join(project, 'packaging/debian.ts'))
    // apt installs nothing over the same version.
    const version = name === 'new' ? { version: '9.0.0' } : {}
    const built = await builder.makeDeb({ ...packageOptions, ...version, project, destination })
    await copyFile(built, `${destination}.deb`)
    files.push(`${destination}.deb`)
  }
  return files
}
