/**
 * Joins the images of several platforms into one OCI archive. buildah and skopeo can do that too, but they would drop
 * the health check from each image's configuration.
 */

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdir, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { settle, sourceDate, tarOptions } from './program.ts'

interface Descriptor {
  readonly mediaType: string
  readonly digest: string
  readonly size: number
}

interface Wanted {
  /** By architecture, a directory as `buildah push` fills it for `dir:`, with gzipped layers. Its blobs are moved. */
  readonly images: ReadonlyMap<string, string>
  /** The full name, which runtimes give the image when they load it. */
  readonly name: string
  /** An empty or missing directory. */
  readonly stage: string
  readonly file: string
}

export async function writeOciArchive({ images, name, stage, file }: Wanted): Promise<void> {
  const blobs = join(stage, 'blobs/sha256')
  await mkdir(blobs, { recursive: true })
  const manifests: object[] = []
  for (const [architecture, directory] of images) {
    const text = await readFile(join(directory, 'manifest.json'), 'utf8')
    const { config, layers } = JSON.parse(text) as { config: Descriptor; layers: Descriptor[] }
    for (const { digest } of [config, ...layers])
      await rename(join(directory, hexOf(digest)), join(blobs, hexOf(digest)))
    const manifest = await addDocument(blobs, 'manifest', {
      config: { ...config, mediaType: typeOf('config.v1+json') },
      layers: layers.map((layer) => ({ ...layer, mediaType: typeOf('layer.v1.tar+gzip') })),
    })
    manifests.push({ ...manifest, platform: { os: 'linux', architecture } })
  }
  const annotations = {
    'io.containerd.image.name': name,
    'org.opencontainers.image.ref.name': name,
  }
  const all = { ...(await addDocument(blobs, 'index', { manifests })), annotations }
  await writeFile(join(stage, 'index.json'), JSON.stringify({ schemaVersion: 2, manifests: [all] }))
  await writeFile(join(stage, 'oci-layout'), JSON.stringify({ imageLayoutVersion: '1.0.0' }))
  await settle(stage, sourceDate())
  const words = ['--file', file, '--directory', stage, 'oci-layout', 'index.json', 'blobs']
  await promisify(execFile)('tar', [...tarOptions, ...words])
}

async function addDocument(
  blobs: string,
  kind: 'manifest' | 'index',
  fields: object,
): Promise<Descriptor> {
  const mediaType = typeOf(`${kind}.v1+json`)
  const bytes = Buffer.from(JSON.stringify({ schemaVersion: 2, mediaType, ...fields }))
  const hex = createHash('sha256').update(bytes).digest('hex')
  await writeFile(join(blobs, hex), bytes)
  return { mediaType, digest: `sha256:${hex}`, size: bytes.length }
}

const typeOf = (name: string): string => `application/vnd.oci.image.${name}`
const hexOf = (digest: string): string => digest.replace('sha256:', '')
