/** Finds the Node that a package ships, in the version of package-lock.json. */

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readFile, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { lockOf } from './lock.ts'
import { ownPlatform, type Platform } from './native.ts'

const run = promisify(execFile)

/** That of another processor is downloaded on first use. Installing it would replace the checkout's own. */
export async function nodeFor(project: string, platform: Platform['name']): Promise<string> {
  const folder = `node_modules/node-${platform}`
  if (platform === ownPlatform) return join(project, folder, 'bin/node')
  const { version, integrity } = (await lockOf(project)).get(folder) ?? {}
  const cache = join(project, 'node_modules/.cache')
  const name = `node-${platform}-${version}`
  if (!existsSync(join(cache, name))) {
    await mkdir(cache, { recursive: true })
    const cwd = await mkdtemp(join(cache, `${name}.`))
    try {
      await run('npm', ['pack', '--silent', `node-${platform}@${version}`], { cwd })
      const hash = createHash('sha512').update(await readFile(join(cwd, `${name}.tgz`)))
      if (`sha512-${hash.digest('base64')}` !== integrity)
        throw new Error(`${name} differs from package-lock.json: check npm's registry`)
      await run('tar', ['--extract', '--file', `${name}.tgz`, 'package/bin/node'], { cwd })
      await rename(join(cwd, 'package'), join(cache, name))
    } finally {
      await rm(cwd, { recursive: true, force: true })
    }
  }
  return join(cache, name, 'bin/node')
}

/** The same for every platform. */
export const nodeLicence = (project: string): string =>
  join(project, `node_modules/node-${ownPlatform}/LICENSE`)
