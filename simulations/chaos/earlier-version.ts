/** Builds earlier releases of starling from git, to test upgrades and downgrades while traffic is flowing. */

import { mkdir, mkdtemp, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { DockerCli } from '../lab/docker.ts'
import { run } from '../lab/programs.ts'
import { buildOrReuseImage } from './kept-image.ts'

const repository = new URL('../..', import.meta.url).pathname

/** The last release that lists each host of the cluster in the operator's firewall. */
export const lastReleaseWithoutForwardTable = '58e682b850985b8123c7cfcdacf7ba9912018ea7'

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

/** All released versions, the latest first. */
export const commitsOfPastReleases = [
  '06f699bec72d6fe4888e3cff515a9256e67f9971',
  lastReleaseWithOpenForwarding,
  lastReleaseWithoutServices,
  lastReleaseWithoutNetworkPolicy,
  lastReleaseWithoutEncryption,
  'd371a5fe5c646280fbc74d8a26aa8ec994a1d395',
] as const
export const [latestReleaseCommit] = commitsOfPastReleases

/** Extracts a commit's sources into `directory`. Returns false if this clone lacks the commit. */
export async function extractEarlierVersion(directory: string, commit: string): Promise<boolean> {
  await mkdir(directory, { recursive: true })
  const archive = `${directory}.tar`
  try {
    // Set `safe.directory`, because git otherwise refuses to read a clone that belongs to another user.
    const git = ['-c', 'safe.directory=*', 'archive', '--output', archive, commit]
    await run(['git', ...git], { cwd: repository, env: { LC_ALL: 'C' } })
    await run(['tar', '--extract', '--file', archive, '--directory', directory])
    return true
  } catch (error) {
    if (isMissingCommitError(error)) return false
    throw error
  } finally {
    await rm(archive, { force: true })
  }
}

/**
 * Builds a commit with the currently installed dependencies, and returns the executable's path. Returns undefined if
 * this clone lacks the commit.
 */
export async function buildEarlierVersion(
  directory: string,
  commit: string,
): Promise<string | undefined> {
  if (!(await extractEarlierVersion(directory, commit))) return undefined
  // Reuse this checkout's node_modules. Earlier releases import zod, so our package.json keeps zod as a development
  // dependency.
  await symlink(join(repository, 'node_modules'), join(directory, 'node_modules'))
  await run([process.execPath, 'build.ts'], { cwd: directory })
  return join(directory, 'dist/starling.js')
}

/** Builds a Docker image of starling's latest release. Returns false if this Git clone lacks the release's commit. */
export async function buildLatestReleaseImage(docker: DockerCli, tag: string): Promise<boolean> {
  const place = await mkdtemp(join(tmpdir(), 'starling-earlier-'))
  const sources = join(place, 'sources')
  try {
    const isKnown = await extractEarlierVersion(sources, latestReleaseCommit)
    if (isKnown) await buildOrReuseImage(docker, tag, sources)
    return isKnown
  } finally {
    await rm(place, { recursive: true })
  }
}

const isMissingCommitError = (error: unknown): boolean =>
  error instanceof Error &&
  /not a valid object name|not a tree object|not a git repository/.test(error.message)
