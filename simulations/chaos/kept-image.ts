/** Keeps built images between daemons, because loading one takes a tenth of the time of building it. */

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
import type { Docker } from '../lab/docker.ts'
import { buildImage, imageSources } from './image.ts'

const repository = new URL('../..', import.meta.url).pathname
const directory = join(repository, 'node_modules/.cache/starling-images')
/** This version and the released ones. */
const keptMax = 3

/** Like `buildImage`, but builds only if no image of the same sources is kept. */
export async function provideImage(
  docker: Docker,
  tag: string,
  sources = repository,
): Promise<void> {
  const digest = digestOf(sources)
  const kept = `starling-kept:${digest}`
  const archive = join(directory, `${digest}.tar`)
  if (existsSync(archive)) {
    utimesSync(archive, new Date(), new Date())
    await docker.run('load', '--input', archive)
  } else {
    await buildImage(docker, kept, { sources })
    mkdirSync(directory, { recursive: true })
    // Another process may build the same image, and must never load half of it.
    const partial = `${archive}.${process.pid}`
    await docker.run('save', '--output', partial, kept)
    renameSync(partial, archive)
    prune()
  }
  await docker.run('tag', kept, tag)
  await docker.run('image', 'rm', kept)
}

/** Covers the checkout's sources, and the packages, Node and recipe that come from here. */
export function digestOf(sources: string): string {
  const hash = createHash('sha256').update(process.version)
  for (const file of ['package-lock.json', 'simulations/chaos/image.ts'])
    hash.update(readFileSync(join(repository, file)))
  const patterns = imageSources.flatMap((name) => [name, `${name}/**/{,.}*`])
  for (const file of globSync(patterns, { cwd: sources }).sort()) {
    const path = join(sources, file)
    if (statSync(path).isFile()) hash.update(`\0${file}\0`).update(readFileSync(path))
  }
  return hash.digest('hex').slice(0, 32)
}

function prune(): void {
  const usedAt = (path: string) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
  const archives = globSync(join(directory, '*.tar')).sort((a, b) => usedAt(b) - usedAt(a))
  for (const old of archives.slice(keptMax)) rmSync(old, { force: true })
}
