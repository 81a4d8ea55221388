/** Builds a tarball that includes Node, and that its own `starling up` installs (src/cli/up/tarball.ts). */

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { chmod, copyFile, cp, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { promisify } from 'node:util'
import { installDirectory } from '../src/cli/up/tarball.ts'
import { manifestOf } from './manifest.ts'
import { platformNamed } from './native.ts'
import { nodeLicence } from './node.ts'
import {
  addProgram,
  filesBelow,
  type Package,
  place,
  settle,
  sourceDate,
  tarOptions,
} from './program.ts'

/** The package's files, with the folders of their sources. /usr may be read-only, so all go into /etc. */
const systemFiles = {
  'etc/systemd/system/starling.service': 'deploy/systemd',
  'etc/systemd/system/starling-resolver.service': 'deploy/systemd',
  'etc/systemd/system/starling-resolver.socket': 'deploy/systemd',
  'etc/systemd/system/docker.service.d/starling-forwarding.conf': 'deploy/systemd',
  'etc/systemd/system/nftables.service.d/starling-closing.conf': 'deploy/systemd',
  'etc/sysctl.d/50-starling.conf': 'deploy/systemd',
  'etc/systemd/network/00-starling.network': 'deploy/systemd',
  'etc/NetworkManager/conf.d/starling.conf': 'deploy/networkmanager',
  'etc/firewalld/services/starling.xml': 'deploy/firewalld',
  'etc/ufw/applications.d/starling': 'deploy/ufw',
  'etc/default/starling': 'packaging/debian/default',
} as const

/** Writes the tarball into `destination` and resolves with its path. */
export async function makeTarball(wanted: Package): Promise<string> {
  const { project, destination, platform, version = (await manifestOf(project)).version } = wanted
  const name = `starling-${version}-linux-${platformNamed(platform).architecture}`
  const stage = await mkdtemp(join(tmpdir(), 'starling-tarball-'))
  const home = join(stage, name)
  const file = join(destination, `${name}.tar.gz`)
  try {
    await addProgram(home, wanted)
    await addCommands(home, project)
    await addSystemFiles(join(home, 'system'), project)
    for (const each of ['README.md', 'CHANGELOG.md', 'LICENSE', 'docs'])
      await cp(join(project, each), join(home, each), { recursive: true })
    await cp(join(project, 'deploy/examples'), join(home, 'examples'), { recursive: true })
    await copyFile(nodeLicence(project), join(home, 'NODE-LICENSE'))
    const files = (await filesBelow(home)).map((path) => `${relative(home, path)}\n`)
    await writeFile(join(home, 'system/files'), `${files.join('')}system/files\nsystem/build\n`)
    await symlink('bin/starling', join(home, 'starling'))
    await writeFile(join(home, 'system/build'), `${version} ${await digestOf(home)}\n`)
    await settle(home, sourceDate())
    const words = ['--use-compress-program=gzip -1n', '--file', file, '--directory', stage, name]
    await promisify(execFile)('tar', [...tarOptions, ...words])
    return file
  } finally {
    await rm(stage, { recursive: true, force: true })
  }
}

/** The command is in bin/, because SELinux lets systemd start programs only from such a folder. */
async function addCommands(home: string, project: string): Promise<void> {
  const code = await readFile(join(home, 'dist/starling.js'), 'utf8')
  const [, variables, options] = /^#!\/usr\/bin\/env -S (.*?)\bnode (.*)/.exec(code) ?? []
  if (options === undefined) throw new Error('starling.js does not begin with what starts Node')
  const script = [
    '#!/bin/sh',
    'home=$(dirname "$(dirname "$(readlink -f "$0")")")',
    `${variables}exec "$home/bin/node" ${options} "$home/dist/starling.js" "$@"`,
  ]
  await writeFile(join(home, 'bin/starling'), `${script.join('\n')}\n`, { mode: 0o755 })
  await copyFile(join(project, 'packaging/uninstall.sh'), join(home, 'bin/uninstall'))
  await chmod(join(home, 'bin/uninstall'), 0o755)
}

async function addSystemFiles(root: string, project: string): Promise<void> {
  for (const [path, from] of Object.entries(systemFiles)) {
    await place(root, path, join(project, from))
    const text = await readFile(join(root, path), 'utf8')
    const moved = text
      .replaceAll('/usr/bin/starling', `${installDirectory}/bin/starling`)
      .replaceAll('/usr/lib/starling', installDirectory)
      .replace('man:starling(1)', `file:${installDirectory}/README.md`)
    await writeFile(join(root, path), moved)
  }
}

async function digestOf(home: string): Promise<string> {
  const hash = createHash('sha256')
  for (const file of await filesBelow(home)) hash.update(await readFile(file))
  return hash.digest('hex')
}
