/**
 * Implements `npm run npm-package`: packs dist/ into a package for npm, and changes nothing else in the working tree.
 * The script is not called "pack", because npm would first run `prepack`, which refuses.
 */

import { spawnSync } from 'node:child_process'
import { cp, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { printed, shippedManifest } from './manifest.ts'

const project = join(import.meta.dirname, '..')
const destination = resolve(process.argv[2] ?? project)
/** npm always includes these files. */
const always = ['README.md', 'LICENSE']
/** Compiled code from earlier runs. */
const compiled = join(project, 'dist/cache')

// Waits for the cleanup. npm reacts to the same signals itself.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => undefined)
// npm packs the package.json in the current directory. Changing the repository's own one temporarily would be unsafe if
// npm were killed.
const stage = await mkdtemp(join(tmpdir(), 'starling-pack-'))
try {
  const manifest = await shippedManifest(project)
  for (const file of [...always, ...manifest.files]) {
    await cp(join(project, file), join(stage, file), {
      recursive: true,
      filter: (from) => from !== compiled,
    })
  }
  await writeFile(join(stage, 'package.json'), printed(manifest))
  const words = ['pack', '--ignore-scripts', '--pack-destination', destination]
  const { status } = spawnSync('npm', words, { cwd: stage, stdio: 'inherit' })
  console.error('This file is for npm. The tarball for hosts comes from: npm run tar')
  process.exitCode = status ?? 1
} finally {
  await rm(stage, { recursive: true, force: true })
}
