/** Lists the components of a release in the format of CycloneDX. */

import { execFile } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { lockOf } from './lock.ts'
import { manifestOf } from './manifest.ts'
import { ownPlatform, platforms } from './native.ts'
import { sourceDate } from './program.ts'

export interface Component {
  readonly type: 'application' | 'library'
  readonly name: string
  readonly version: string
  readonly purl: string
  readonly licenses?: readonly { readonly expression: string }[]
}

const dpkgFields = ['Package', 'Version', 'Architecture', 'source:Package']
const dpkgFormat = `--showformat=${dpkgFields.map((field) => `\${${field}}`).join(' ')}`

export async function makeSbom(project: string, ofImage: readonly Component[]): Promise<string> {
  const { name, version } = await manifestOf(project)
  const all = [...(await lockedComponents(project)), ...(await staticLibraries()), ...ofImage]
  const byPurl = new Map(all.map((component) => [component.purl, component]))
  const sbom = {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { timestamp: sourceDate(), component: { type: 'application', name, version } },
    components: [...byPurl.keys()].sort().map((purl) => byPurl.get(purl)),
  }
  return `${JSON.stringify(sbom, undefined, 2)}\n`
}

/**
 * Returns those of Debian's packages in `directory` that have given the image one of its `files`. The image has no
 * package database, and moves some files, so only their names are compared.
 */
export async function packagesWithFiles(
  { directory, distro }: Record<'directory' | 'distro', string>,
  files: readonly string[],
): Promise<Component[]> {
  const names = new Set(files.map((file) => basename(file)))
  const found: Component[] = []
  for (const deb of await readdir(directory)) {
    const listed = await outputOf('dpkg-deb', '--contents', join(directory, deb))
    const paths = listed.match(/(?<= )\.(\/usr)?\/(s?bin|lib)\/\S*[^\s/](?=\s)/g) ?? []
    if (!paths.some((path) => names.has(basename(path)))) continue
    const fields = await outputOf('dpkg-deb', '--show', dpkgFormat, join(directory, deb))
    found.push(debianComponent(fields, { distro }))
  }
  return found
}

/** Node, and the npm packages that starling needs at run time. */
async function lockedComponents(project: string): Promise<Component[]> {
  const lock = await lockOf(project)
  const node = lock.get(`node_modules/node-${ownPlatform}`)?.version ?? ''
  const libraries = [...lock]
    .filter(([folder, { dev, version }]) => folder.startsWith('node_modules/') && version && !dev)
    .map(([folder, { version = '', license, ...entry }]): Component => {
      const name = entry.name ?? folder.replace(/.*node_modules\//, '')
      const purl = `pkg:npm/${name.replace('@', '%40')}@${version}`
      return {
        type: 'library',
        name,
        version,
        purl,
        licenses: license ? [{ expression: license }] : [],
      }
    })
  return [
    { type: 'application', name: 'node', version: node, purl: `pkg:generic/node@${node}` },
    ...libraries,
  ]
}

/** The C programs contain the C library of the machine that built them. */
function staticLibraries(): Promise<Component[]> {
  const names = platforms
    .flatMap(({ packages }) => packages)
    .filter((name) => name.startsWith('libc6'))
  return Promise.all(
    names.map(async (name) =>
      debianComponent(await outputOf('dpkg-query', '--show', dpkgFormat, name)),
    ),
  )
}

function debianComponent(fields: string, qualifiers: Record<string, string> = {}): Component {
  const [name = '', version = '', arch = '', upstream = ''] = fields.split(' ')
  const query = new URLSearchParams({ arch, ...qualifiers, upstream })
  const purl = `pkg:deb/debian/${[name, version].map(encodeURIComponent).join('@')}?${query}`
  return { type: 'library', name, version, purl }
}

const outputOf = async (program: string, ...words: string[]): Promise<string> =>
  (await promisify(execFile)(program, words)).stdout
