/** Implements `npm run release`: fills release/ with everything that users install, for every platform. */

import { createHash } from 'node:crypto'
import { mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { isThere, lacking } from '../setup/machine.ts'
import { makeDeb } from './debian.ts'
import { makeImageArchive } from './image.ts'
import { manifestOf } from './manifest.ts'
import { platforms } from './native.ts'
import { nodeFor } from './node.ts'
import { repositoryOf } from './repository.ts'
import { makeSbom } from './sbom.ts'
import { makeTarball } from './tarball.ts'

const project = join(import.meta.dirname, '..')
const { version } = await manifestOf(project)
const usualImage = `starling:${version}`

try {
  const { values } = parseArgs({ options: { image: { type: 'string' } } })
  await release(values.image ?? `${repositoryOf(process.env)?.image ?? 'starling'}:${version}`)
} catch (thrown) {
  console.error(`release: ${thrown instanceof Error ? thrown.message : thrown}`)
  process.exitCode = 1
}

async function release(image: string): Promise<void> {
  check(image)
  // A release that fails must not look like a whole one.
  const destination = join(project, 'release.draft')
  for (const each of [destination, join(project, 'release')])
    await rm(each, { recursive: true, force: true })
  await mkdir(destination)
  for (const { name: platform } of platforms) {
    const wanted = { project, destination, platform, node: await nodeFor(project, platform) }
    await Promise.all([makeDeb(wanted), makeTarball(wanted)])
  }
  const file = join(destination, `starling-${version}.oci.tar`)
  const components = await makeImageArchive({ project, file, name: fullName(image) })
  await writeFile(
    join(destination, `starling-${version}.cdx.json`),
    await makeSbom(project, components),
  )
  const manifest = await readFile(join(project, 'deploy/kubernetes/starling.yaml'), 'utf8')
  await writeFile(join(destination, 'starling.yaml'), manifest.replace(usualImage, image))
  const sums = await checksums(destination)
  await writeFile(join(destination, 'SHA256SUMS'), sums)
  await rename(destination, join(project, 'release'))
  console.log(`${sums}release: these are in release/`)
}

function check(image: string): void {
  if (!/^[a-z0-9][a-z0-9._:/-]*:\w[\w.-]*$/.test(image))
    throw new Error(`--image needs a name with a tag, such as ${usualImage}`)
  if (process.getuid?.() !== 0) throw new Error('building the image needs root: use sudo')
  const missing = [
    ...lacking(['mmdebstrap', 'buildah', 'qemu-user-static']).map((lack) => lack.package),
    ...platforms.filter(({ compiler }) => !isThere(compiler)).flatMap(({ packages }) => packages),
  ]
  if (missing.length > 0) throw new Error(`run apt-get install ${missing.join(' ')}`)
}

/** kubelet completes a short name in the same way before it looks for the image. */
function fullName(image: string): string {
  const [first = '', ...rest] = image.split('/')
  if (rest.length === 0) return `docker.io/library/${image}`
  return /[.:]|^localhost$/.test(first) ? image : `docker.io/${image}`
}

/** In the format of `sha256sum --check`. */
async function checksums(directory: string): Promise<string> {
  const lines: string[] = []
  for (const name of (await readdir(directory)).sort()) {
    const hash = createHash('sha256').update(await readFile(join(directory, name)))
    lines.push(`${hash.digest('hex')}  ${name}\n`)
  }
  return lines.join('')
}
