/** Builds an earlier version of starling from git, to test upgrades while traffic is flowing. */

import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { cp, mkdir, mkdtempDisposable, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { nodeLicence } from '../../packaging/node.ts'
import { retryDownload } from '../../setup/download.ts'
import { earlierVersionsDirectory } from '../lab/earlier-versions-directory.ts'
import { requirePackages, run, runAllowingFailure } from '../lab/programs.ts'

const repository = new URL('../..', import.meta.url).pathname
/** A build that was made in another way is not reused. */
const recipeDigest = createHash('sha256').update(build.toString()).digest('hex').slice(0, 8)
/** git refuses to read a clone that belongs to another user without this. */
const git = ['git', '-c', 'safe.directory=*', '-C', repository]

/** Version 0.5.0, the only release from which a running cluster can be upgraded. */
export const latestReleaseCommit = 'e9f2e03760f2efa2af829ff98f98b5b2f4a9c2ce'

/** Returns the path of a commit's executable, or undefined if this clone lacks the commit. */
export async function buildEarlierVersion(commit: string): Promise<string | undefined> {
  const checkout = await checkOutEarlierVersion(commit)
  return checkout && join(checkout, 'dist/starling.js')
}

/**
 * Returns a built checkout of a commit, or undefined if this clone lacks the commit. It is built once for each machine,
 * with the packages of its own lock file. Callers share it, and must not change it.
 */
export async function checkOutEarlierVersion(commit: string): Promise<string | undefined> {
  const found = await runAllowingFailure([...git, 'rev-parse', '--verify', `${commit}^{commit}`])
  if (found.exitCode !== 0) return undefined
  const hash = found.stdout.trim()
  const checkout = join(earlierVersionsDirectory, `${hash}-${recipeDigest}`)
  if (existsSync(checkout)) return checkout
  await mkdir(earlierVersionsDirectory, { recursive: true })
  // Neither an interrupted run nor a second one at the same time may leave half a build in its place.
  await using draft = await mkdtempDisposable(`${checkout}.`)
  const built = join(draft.path, 'checkout')
  await build(hash, built)
  await rename(built, checkout).catch((thrown) => {
    if (!existsSync(checkout)) throw thrown
  })
  return checkout
}

async function build(commit: string, directory: string): Promise<void> {
  // Without a compiler the build would succeed, and lack the CNI plugin for good.
  requirePackages(['gcc', 'libc6-dev'])
  await mkdir(directory)
  await run([...git, 'archive', '--output', `${directory}.tar`, commit])
  await run(['tar', '--extract', '--file', `${directory}.tar`, '--directory', directory])
  // The build needs only esbuild. Node and the other tools would take 400 MB for each version.
  const manifestFile = join(directory, 'package.json')
  const manifest = JSON.parse(await readFile(manifestFile, 'utf8'))
  const devDependencies = { esbuild: manifest.devDependencies.esbuild }
  await writeFile(manifestFile, JSON.stringify({ ...manifest, devDependencies }))
  const install = ['npm', 'ci', '--prefix', directory, '--include=dev', '--ignore-scripts']
  await retryDownload(`the packages of ${commit.slice(0, 7)}`, () =>
    run([...install, '--prefer-offline', '--no-audit', '--no-fund'], { cwd: directory }),
  )
  // Its Debian package is made with our Node, and looks for that licence in its own checkout.
  await cp(nodeLicence(repository), nodeLicence(directory))
  await run([process.execPath, 'build.ts'], { cwd: directory })
}
