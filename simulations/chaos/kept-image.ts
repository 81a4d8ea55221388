/**
 * Caches built images on disk, so that a new Docker daemon can load them. Loading an image is ten times faster than
 * building it.
 */

import { createHash } from 'node:crypto'
import {
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from 'node:fs'
import { join } from 'node:path'
import type { DockerCli } from '../lab/docker.ts'
import { buildImage, imageSourcePaths } from './image.ts'

const repository = new URL('../..', import.meta.url).pathname
const cacheDirectory = join(repository, 'node_modules/.cache/starling-images')
/** How many images to cache, for the current version and earlier releases. */
const cachedImagesMax = 4

/** Like `buildImage`, but uses a cached image of the same sources if there is one. */
export async function buildOrReuseImage(
  docker: DockerCli,
  tag: string,
  sources = repository,
): Promise<void> {
  const digest = imageCacheKey(sources)
  const cacheTag = `starling-kept:${digest}`
  const archive = join(cacheDirectory, `${digest}.tar`)
  if (existsSync(archive)) {
    utimesSync(archive, new Date(), new Date())
    await docker.run('load', '--input', archive)
  } else {
    await buildImage(docker, cacheTag, { sources })
    mkdirSync(cacheDirectory, { recursive: true })
    // Write to a temporary file, so that a concurrent process never loads a partial archive.
    const partial = `${archive}.${process.pid}`
    await docker.run('save', '--output', partial, cacheTag)
    renameSync(partial, archive)
    prune()
  }
  await docker.run('tag', cacheTag, tag)
  await docker.run('image', 'rm', cacheTag)
}

/**
 * Returns the cache key for an image built from the directory `sources`. The key is a hash of those source files, the
 * Node version, and this repository's image.ts.
 */
export function imageCacheKey(sources: string): string {
  const hash = createHash('sha256').update(process.version)
  hash.update(readFileSync(join(repository, 'simulations/chaos/image.ts')))
  const patterns = imageSourcePaths.flatMap((name) => [name, `${name}/**/{,.}*`])
  for (const file of globSync(patterns, { cwd: sources }).sort()) {
    const path = join(sources, file)
    if (statSync(path).isFile()) hash.update(`\0${file}\0`).update(readFileSync(path))
  }
  return hash.digest('hex').slice(0, 32)
}

function prune(): void {
  const usedAt = (path: string) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
  const archives = globSync(join(cacheDirectory, '*.tar')).sort((a, b) => usedAt(b) - usedAt(a))
  for (const old of archives.slice(cachedImagesMax)) rmSync(old, { force: true })
}
