/** Builds earlier releases of starling from git, to test upgrades and downgrades while traffic is flowing. */

import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { cp, mkdir, mkdtempDisposable, readFile, rename, writeFile } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { nodeLicence } from '../../packaging/node.ts'
import { retryDownload } from '../../setup/download.ts'
import { requirePackages, run, runAllowingFailure } from '../lab/programs.ts'

const repository = new URL('../..', import.meta.url).pathname
/** Outside the repository, because `npm ci` empties node_modules, and Node would find today's packages from in there. */
const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'starling/versions')
/** A build that was made in another way is not reused. */
const recipeDigest = createHash('sha256').update(build.toString()).digest('hex').slice(0, 8)
/** git refuses to read a clone that belongs to another user without this. */
const git = ['git', '-c', 'safe.directory=*', '-C', repository]

/** The last release that lists each host of the cluster in the operator's firewall. */
export const lastReleaseWithoutForwardTable = '58e682b850985b8123c7cfcdacf7ba9912018ea7'

/** Version 0.3.0. A backup can undo its lock-outs, and its image is started by a compose file. */
export const commitOfVersion030 = '06f699bec72d6fe4888e3cff515a9256e67f9971'

/** The last release without WireGuard. Its Kubernetes manifest sets no cluster key. */
export const lastReleaseWithoutEncryption = 'b2db93e58de5dcb46d4d46638040370c0cc3d044'

/** The last release without network isolation between containers. */
export const lastReleaseWithoutNetworkPolicy = 'aa74f7de40fa4a7cace8429ca57b606483ef141f'

/**
 * The last release without service addresses. Its network isolation identifies Compose projects by their DNS names.
 */
export const lastReleaseWithoutServices = '2a62183060c8482eca4fb5e0bd0fdbf4d8bb6859'

/** The last release that left forwarding unrestricted on Docker hosts. It is a build of 0.2.0. */
export const lastReleaseWithOpenForwarding = '65f614747e29af1565bd0fbd50c1b34eb0025e76'

/** Version 0.4.0, whose `starling compose` tells an internal service by its MAC address. */
export const firstReleaseWithCompose = '09e0612f7c8e0949e66db29926ebae8875b88755'

/** Version 0.5.0, whose journal has shell commands. */
export const commitOfVersion050 = 'e9f2e03760f2efa2af829ff98f98b5b2f4a9c2ce'

/** All released versions, the latest first. */
export const commitsOfPastReleases = [
  firstReleaseWithCompose,
  lastReleaseWithoutForwardTable,
  commitOfVersion030,
  lastReleaseWithOpenForwarding,
  lastReleaseWithoutServices,
  lastReleaseWithoutNetworkPolicy,
  lastReleaseWithoutEncryption,
  'd371a5fe5c646280fbc74d8a26aa8ec994a1d395',
] as const
export const [latestReleaseCommit] = commitsOfPastReleases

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
  const checkout = join(cache, `${hash}-${recipeDigest}`)
  if (existsSync(checkout)) return checkout
  await mkdir(cache, { recursive: true })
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
