/** Builds the Dockerfile for every platform with buildah, on a base of Debian's packages, into one OCI archive. */

import { execFile } from 'node:child_process'
import { cp, mkdir, mkdtemp, readFile, rename, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { unpackDebian } from './debian-root.ts'
import { ownPlatform, type Platform, platforms } from './native.ts'
import { nodeFor } from './node.ts'
import { writeOciArchive } from './oci-archive.ts'
import { addProgram, seconds, sourceDate } from './program.ts'
import { type Component, packagesWithFiles } from './sbom.ts'

/** The programs that the Dockerfile runs or copies. */
const packages = [
  ...['bash', 'coreutils', 'dash', 'findutils', 'grep', 'libc-bin', 'libstdc++6'],
  ...['containernetworking-plugins', 'iproute2', 'iptables', 'nftables', 'wireguard-go'],
]

/** Needs root. Returns the packages of Debian that are in the image. `name`: see `writeOciArchive`. */
export async function makeImageArchive(wanted: {
  readonly project: string
  readonly file: string
  readonly name: string
}): Promise<Component[]> {
  const stage = await mkdtemp(join(tmpdir(), 'starling-image-'))
  try {
    const images = new Map<string, string>()
    const components: Component[] = []
    for (const platform of platforms) {
      const directory = join(stage, platform.architecture)
      await prepare(directory, wanted.project, platform)
      images.set(platform.architecture, await build(directory, platform))
      components.push(...(await componentsOf(directory)))
    }
    await writeOciArchive({ ...wanted, images, stage: join(stage, 'layout') })
    return components
  } finally {
    await rm(stage, { recursive: true, force: true })
  }
}

/** Creates the base and the context that the Dockerfile expects with PREPARED. */
async function prepare(directory: string, project: string, platform: Platform): Promise<void> {
  const base = join(directory, 'base')
  const context = join(directory, 'context')
  const { name, architecture } = platform
  await addProgram(context, { project, platform: name, node: await nodeFor(project, name) })
  for (const each of ['Dockerfile', 'LICENSE', 'package-lock.json', 'deploy'])
    await cp(join(project, each), join(context, each), { recursive: true })
  await unpackDebian(
    { suite: 'bookworm', architecture, packages, keepIn: join(directory, 'debian-12') },
    base,
  )
  await unpackDebian(
    { suite: 'trixie', architecture, packages: ['nftables'], keepIn: join(directory, 'debian-13') },
    join(base, 'newer'),
  )
  for (const each of ['dev', 'newer/dev'])
    await rm(join(base, each), { recursive: true, force: true })
  await mkdir(join(base, 'usr/local'), { recursive: true })
  await rename(join(context, 'bin'), join(base, 'usr/local/bin'))
}

/** Returns the directory with the image. The build has no network, and leaves nothing in the machine's own store. */
async function build(cwd: string, { name, architecture, processor }: Platform): Promise<string> {
  const registry = '/proc/sys/fs/binfmt_misc'
  // The package qemu-user-static registers its emulators only where systemd runs.
  const emulation = `
    [ -e ${registry}/register ] || mount -t binfmt_misc none ${registry}
    [ -e ${registry}/qemu-${processor} ] || cat /usr/lib/binfmt.d/qemu-${processor}.conf > ${registry}/register`
  // Only Docker's format has a health check.
  const script = `${name === ownPlatform ? '' : emulation}
    buildah() { command buildah --root "$PWD/store" --runroot "$PWD/run" --storage-driver vfs "$@"; }
    container=$(buildah from scratch)
    buildah add --quiet $container base /
    buildah config --arch ${architecture} $container
    buildah commit --quiet --rm $container base
    buildah build --arch ${architecture} --format docker --isolation chroot --pull-never --identity-label=false \\
      --timestamp ${seconds(sourceDate())} --build-arg BASE=base --build-arg PREPARED=1 --tag starling context
    buildah push --quiet --disable-compression=false starling dir:image`
  await promisify(execFile)('unshare', ['--net', '--mount', 'sh', '-ec', script], { cwd })
  return join(cwd, 'image')
}

async function componentsOf(directory: string): Promise<Component[]> {
  const cwd = join(directory, 'image')
  const manifest = await readFile(join(cwd, 'manifest.json'), 'utf8')
  const files: string[] = []
  for (const { digest } of (JSON.parse(manifest) as { layers: { digest: string }[] }).layers) {
    const words = ['--list', '--file', digest.replace('sha256:', '')]
    const { stdout } = await promisify(execFile)('tar', words, { cwd })
    files.push(...stdout.split('\n').filter((path) => !path.endsWith('/')))
  }
  const from = (distro: string, folders: RegExp): Promise<Component[]> =>
    packagesWithFiles(
      { directory: join(directory, distro), distro },
      files.filter((path) => folders.test(path)),
    )
  return [
    ...(await from('debian-12', /^(s?bin|lib|usr|opt\/starling\/cni-plugins)\//)),
    ...(await from('debian-13', /^opt\/nft-newer\//)),
  ]
}
