/**
 * Implements `npm run build`: bundles everything into dist/, which needs only netlink from node_modules, and compiles
 * native/.
 */

import { chmod, mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Metafile } from 'esbuild'
import { bundle, foldersOf } from './packaging/bundle.ts'
import { compileNative, ownPlatform } from './packaging/native.ts'
import { joinedProto } from './packaging/proto.ts'

// Reading a single file instead of 2,000 more than halves the time of a start.
await rm('dist', { recursive: true, force: true })
const metafile = await bundle(import.meta.dirname)
for (const file of agentFiles(metafile)) await writeFile(file, ascii(await readFile(file, 'utf8')))
await mkdir('dist/proto')
await writeFile('dist/proto/starling.proto', joinedProto(import.meta.dirname))
await writeFile('dist/THIRD-PARTY-LICENSES.txt', await licences(foldersOf(metafile)))
await chmod('dist/starling.js', 0o755)
const { lacking } = await compileNative(import.meta.dirname, 'dist/native')
if (lacking.some(({ name }) => name === ownPlatform))
  console.error('build: no CNI plugin, because there is no C compiler: install gcc')

/** The page's files are already compressed, and browsers read them only once. */
function agentFiles({ outputs }: Metafile): string[] {
  return Object.keys(outputs).filter((file) => dirname(file) === 'dist')
}

/**
 * A single character beyond ASCII makes V8 store the whole source with two bytes per character and convert it at each
 * start. esbuild escapes them in code, so only those in comments of packages remain.
 */
function ascii(code: string): string {
  return code.replace(
    /[^\0-\x7f]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )
}

/** Collects the licence texts of all packages in the bundle, as their licences require. */
async function licences(packages: readonly string[]): Promise<string> {
  const texts: string[] = []
  for (const directory of packages) {
    const manifest = JSON.parse(await readFile(join(directory, 'package.json'), 'utf8')) as {
      name: string
      version: string
      license?: string
    }
    const files = (await readdir(directory)).filter((name) => /^(licen[cs]e|notice)/i.test(name))
    const bodies = await Promise.all(files.map((name) => readFile(join(directory, name), 'utf8')))
    texts.push(
      [`${manifest.name} ${manifest.version} (${manifest.license ?? 'see below'})`, ...bodies].join(
        '\n\n',
      ),
    )
  }
  return texts.join(`\n\n${'-'.repeat(78)}\n\n`)
}
