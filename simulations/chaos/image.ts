/** Builds starling's image with the repository's Dockerfile but without a registry. */

import { cp, glob, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { foldersNeeded, lockOf } from '../../packaging/lock.ts'
import { printed as printedManifest, shippedManifest } from '../../packaging/manifest.ts'
import { nftRoot } from '../../setup/other-nft.ts'
import type { DockerCli } from '../lab/docker.ts'
import { run, runAllowingFailure } from '../lab/programs.ts'

const repository = new URL('../..', import.meta.url).pathname

/** Programs that the Dockerfile uses in its build stage. */
const buildStagePrograms = [
  ...['sh', 'bash', 'env', 'chroot', 'find', 'rm', 'mkdir', 'cp', 'ln', 'sort', 'grep', 'ldd'],
  ...['cat', 'chmod'],
  ...['ip', 'nft', 'wireguard-go'],
  ...['iptables-nft', 'ip6tables-nft', 'iptables-legacy', 'ip6tables-legacy'].flatMap((name) => [
    name,
    `${name}-save`,
    `${name}-restore`,
  ]),
]

/** The files and folders of a checkout that its image is built from. */
export const imageSourcePaths: readonly string[] = [
  'Dockerfile',
  'package.json',
  'package-lock.json',
  'LICENSE',
  'build.ts',
  'native',
  'packaging',
  'tsconfig.json',
  'src',
  'deploy',
]

/** Which Docker builder to use. `default` means the classic builder up to Docker 20.10, and BuildKit from Docker 23. */
type Builder = 'default' | 'buildkit'

/**
 * Builds starling's image as `tag`. The base image is assembled from this machine's programs. `sources` is the
 * checkout to build, by default this repository. Its node_modules must be installed.
 */
export async function buildImage(
  docker: DockerCli,
  tag: string,
  {
    builder = 'default',
    sources = repository,
  }: { readonly builder?: Builder; readonly sources?: string } = {},
): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), 'starling-image-'))
  const context = join(directory, 'context')
  const base = `${tag}-base`
  try {
    await createBaseImage(docker, base, join(directory, 'root'))
    await prepareBuildContext(context, sources)
    const settings = ['--build-arg', `BASE=${base}`, '--build-arg', 'PREPARED=1']
    const command = ['docker', 'build', '--tag', tag, '--network', 'none', ...settings, context]
    const variables = builder === 'buildkit' ? { DOCKER_BUILDKIT: '1' } : {}
    await run(command, { env: { ...docker.env, ...variables } })
  } finally {
    await docker.runAllowingFailure(['image', 'rm', base])
    await rm(directory, { recursive: true, force: true })
  }
}

/**
 * Creates an image that contains only these programs and their libraries. The files are assembled in the directory
 * `root`.
 */
export async function createImageFromPrograms(
  docker: DockerCli,
  tag: string,
  { root, programs }: { readonly root: string; readonly programs: readonly string[] },
): Promise<void> {
  await copyPrograms(root, programs)
  await importRoot(docker, tag, root)
}

/**
 * Creates a local substitute for the Dockerfile's base image (Debian with Node). The files that the build needs are at
 * the same paths as in the real image.
 */
async function createBaseImage(docker: DockerCli, tag: string, root: string): Promise<void> {
  await copyPrograms(root, [...buildStagePrograms, process.execPath])
  await copy(process.execPath, join(root, 'usr/local/bin/node'))
  for await (const extension of glob('/usr/lib/*/xtables/*.so'))
    await copy(extension, join(root, extension))
  for (const plugin of ['bridge', 'loopback', 'portmap', 'bandwidth'])
    await copy(`/usr/lib/cni/${plugin}`, join(root, 'usr/lib/cni', plugin))
  for await (const loader of glob('/usr/lib/*-linux-gnu/ld-linux*'))
    await copy(loader, join(root, loader))
  await run(['cp', '--archive', await nftRoot('trixie'), join(root, 'newer')])
  // `recursive` avoids an error if the image's /tmp exists, which happens when a program was copied from /tmp.
  await mkdir(join(root, 'tmp'), { recursive: true })
  await importRoot(docker, tag, root)
}

/** Copies programs into `root`, with the shared libraries that they load. */
export async function copyPrograms(root: string, names: readonly string[]): Promise<void> {
  await createUsrSymlinks(root)
  const files = new Set<string>()
  for (const name of names) files.add((await run(['sh', '-c', `command -v ${name}`])).trim())
  // Ignore ldd's exit code. It fails if any file is a script, but still lists the libraries of the others.
  const { stdout } = await runAllowingFailure(['ldd', ...files])
  for (const [library] of stdout.matchAll(/\/[^ :]+\.so[^ :\n]*/g)) files.add(library)
  for (const file of files) await copy(file, join(root, file))
}

async function importRoot(docker: DockerCli, tag: string, root: string): Promise<void> {
  const archive = `${root}.tar`
  await run(['tar', '--create', '--file', archive, '--directory', root, '.'])
  await docker.run('import', archive, tag)
}

/**
 * Fills the Docker build context with the sources, and with what `npm ci` and `npm run build` would create.
 * Dependencies are copied from the checkout's node_modules.
 */
async function prepareBuildContext(context: string, checkout: string): Promise<void> {
  for (const file of imageSourcePaths)
    await cp(join(checkout, file), join(context, file), { recursive: true })
  // Run the build in the `context` directory rather than in the checkout, whose dist/ other tests may be using.
  await symlink(join(checkout, 'node_modules'), join(context, 'node_modules'))
  await run([process.execPath, 'build.ts'], { cwd: context })
  await rm(join(context, 'node_modules'))
  const manifest = await shippedManifest(checkout)
  await writeFile(join(context, 'package.json'), printedManifest(manifest))
  for (const folder of foldersNeeded(await lockOf(checkout), Object.keys(manifest.dependencies)))
    await cp(join(checkout, folder), join(context, folder), { recursive: true })
}

/** Creates /bin, /sbin, /lib and /lib64 under `root` as symlinks into /usr, as Debian does. */
async function createUsrSymlinks(root: string): Promise<void> {
  for (const name of ['bin', 'sbin', 'lib', 'lib64']) {
    await mkdir(join(root, 'usr', name), { recursive: true })
    await symlink(`usr/${name}`, join(root, name))
  }
}

async function copy(from: string, to: string): Promise<void> {
  await mkdir(dirname(to), { recursive: true })
  await cp(from, to, { dereference: true })
}
