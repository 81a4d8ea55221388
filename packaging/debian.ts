/** Builds a Debian package that includes Node. The result depends only on the sources and SOURCE_DATE_EPOCH. */

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  chmod,
  cp,
  lstat,
  mkdir,
  mkdtemp,
  readFile,
  rm,
  symlink,
  writeFile,
} from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, relative } from 'node:path'
import { promisify } from 'node:util'
import { gzipSync } from 'node:zlib'
import { createProgram } from '../src/cli/cli.ts'
import { buildCompletionScript, type Shell } from '../src/cli/completion/completion.ts'
import { features } from '../src/features/features.ts'
import { manifestOf } from './manifest.ts'
import { manual, wrapped } from './manual.ts'
import { platformNamed } from './native.ts'
import { nodeLicence } from './node.ts'
import {
  addProgram,
  filesBelow,
  type Package,
  place,
  seconds,
  settle,
  sourceDate,
} from './program.ts'

const run = promisify(execFile)

const maintainer = 'The starling authors <authors@starling.invalid>'
/** The libraries that Node needs, in the versions that it is built with. */
const depends = 'libc6 (>= 2.34), libgcc-s1 (>= 3.4), libstdc++6 (>= 10.2), nftables'
const home = 'usr/lib/starling'
const documents = 'usr/share/doc/starling'
/** The directories in which Debian's shells look. */
const completions: Readonly<Record<Shell, string>> = {
  bash: 'bash-completion/completions/starling',
  zsh: 'zsh/vendor-completions/_starling',
  fish: 'fish/vendor_completions.d/starling.fish',
}

/** Writes the package into `destination` and resolves with its path. */
export async function makeDeb(wanted: Package): Promise<string> {
  const { project, destination, platform, version = (await manifestOf(project)).version } = wanted
  const { architecture } = platformNamed(platform)
  const date = sourceDate()
  // The man page must not contain the builder's own settings.
  for (const name of ['STARLING_SOCKET', 'DOCKER_HOST']) delete process.env[name]
  const root = await mkdtemp(join(tmpdir(), 'starling-deb-'))
  const file = join(destination, `starling_${version}_${architecture}.deb`)
  try {
    await addCommand(root, wanted)
    await addService(root, project)
    await addDocuments(root, { project, version, date })
    await addCompletions(root)
    await addControl(root, { project, version, architecture })
    await settle(root, date)
    // Most of the package is Node, for which xz would take a minute to save a third.
    const words = ['--root-owner-group', '-Zgzip', '-z1', '--build', root, file]
    await run('dpkg-deb', words, { env: { ...process.env, SOURCE_DATE_EPOCH: seconds(date) } })
    return file
  } finally {
    await rm(root, { recursive: true, force: true })
  }
}

async function addCommand(root: string, wanted: Package): Promise<void> {
  const at = (path: string): string => join(root, home, path)
  await addProgram(at(''), wanted)
  await rm(at('dist/THIRD-PARTY-LICENSES.txt'))
  await bindToNode(at('dist/starling.js'))
  // Compiled code is saved in a writable directory outside the package.
  await mkdir(join(root, 'var/cache/starling'), { recursive: true })
  await symlink('/var/cache/starling', at('dist/cache'))
  await mkdir(join(root, 'usr/bin'), { recursive: true })
  await symlink('../lib/starling/dist/starling.js', join(root, 'usr/bin/starling'))
}

/** Makes the program use the included Node. */
async function bindToNode(program: string): Promise<void> {
  const code = await readFile(program, 'utf8')
  const bound = code.replace(/^(#!\/usr\/bin\/env -S .*?)\bnode /, `$1/${home}/bin/node `)
  if (bound === code) throw new Error(`${program} does not begin with what starts Node`)
  await writeFile(program, bound)
}

async function addService(root: string, project: string): Promise<void> {
  const units = [
    'starling.service',
    'starling-resolver.service',
    'starling-resolver.socket',
    'docker.service.d/starling-forwarding.conf',
    'nftables.service.d/starling-closing.conf',
  ]
  for (const unit of units)
    await place(root, `usr/lib/systemd/system/${unit}`, join(project, 'deploy/systemd'))
  await place(root, 'usr/lib/sysctl.d/50-starling.conf', join(project, 'deploy/systemd'))
  await place(root, 'usr/lib/systemd/network/00-starling.network', join(project, 'deploy/systemd'))
  const manager = join(project, 'deploy/networkmanager')
  await place(root, 'usr/lib/NetworkManager/conf.d/starling.conf', manager)
  await place(root, 'usr/lib/firewalld/services/starling.xml', join(project, 'deploy/firewalld'))
  await place(root, 'etc/ufw/applications.d/starling', join(project, 'deploy/ufw'))
  await place(root, 'etc/default/starling', join(project, 'packaging/debian/default'))
}

async function addDocuments(
  root: string,
  { project, version, date }: { project: string; version: string; date: Date },
): Promise<void> {
  const at = (name: string): string => join(root, documents, name)
  await mkdir(at(''), { recursive: true })
  await cp(join(project, 'docs'), at('docs'), { recursive: true })
  await cp(join(project, 'deploy/examples'), at('examples'), { recursive: true })
  const licence = await readFile(join(project, 'LICENSE'), 'utf8')
  await writeFile(at('copyright'), `${licence}\n${await text(project, 'copyright')}`)
  await writeZipped(at('node-licence.gz'), await readFile(nodeLicence(project), 'utf8'))
  const others = await readFile(join(project, 'dist/THIRD-PARTY-LICENSES.txt'), 'utf8')
  await writeZipped(at('third-party-licences.gz'), others)
  const news = await readFile(join(project, 'CHANGELOG.md'), 'utf8')
  await writeZipped(at('changelog.gz'), changelog(news, { version, date }))
  await mkdir(join(root, 'usr/share/man/man1'), { recursive: true })
  await writeZipped(join(root, 'usr/share/man/man1/starling.1.gz'), await manual(date))
  await mkdir(join(root, 'usr/share/lintian/overrides'), { recursive: true })
  const overrides = join(root, 'usr/share/lintian/overrides/starling')
  await writeFile(overrides, await text(project, 'lintian-overrides'))
}

async function addCompletions(root: string): Promise<void> {
  for (const [shell, path] of Object.entries(completions) as [Shell, string][]) {
    const file = join(root, 'usr/share', path)
    await mkdir(dirname(file), { recursive: true })
    await writeFile(
      file,
      buildCompletionScript({ program: await createProgram(features), features }, shell),
    )
  }
}

const text = (project: string, name: string): Promise<string> =>
  readFile(join(project, 'packaging/debian', name), 'utf8')

const writeZipped = (file: string, content: string): Promise<void> =>
  // Without a timestamp.
  writeFile(file, gzipSync(content, { level: 9 }))

/** Converts the latest version's part of our changelog to Debian's format. */
function changelog(news: string, { version, date }: { version: string; date: Date }): string {
  const [, latest = ''] = news.split(/^## .*$/m)
  const entries = latest
    .trim()
    .split(/^- /m)
    .slice(1)
    .map((entry) => wrapped(entry).join('\n    '))
    .join('\n  * ')
  const when = date.toUTCString().replace('GMT', '+0000')
  return `starling (${version}) stable; urgency=medium\n\n  * ${entries}\n\n -- ${maintainer}  ${when}\n`
}

async function addControl(
  root: string,
  { project, version, architecture }: { project: string; version: string; architecture: string },
): Promise<void> {
  const at = (name: string): string => join(root, 'DEBIAN', name)
  const installed = await filesBelow(root)
  const sizes = await Promise.all(installed.map(async (file) => (await lstat(file)).size))
  const kibibytes = sizes.reduce((sum, size) => sum + Math.ceil(size / 1_024), 0)
  await mkdir(at(''))
  const { description } = await manifestOf(project)
  const [synopsis = ''] = description.split(': ')
  const detail = await text(project, 'description')
  const control = [
    ['Package', 'starling'],
    ['Version', version],
    ['Architecture', architecture],
    ['Maintainer', maintainer],
    ['Installed-Size', kibibytes],
    ['Depends', depends],
    ['Recommends', 'iptables, iproute2'],
    ['Suggests', 'containernetworking-plugins'],
    ['Section', 'net'],
    ['Priority', 'optional'],
    ['Description', `${synopsis}\n${detail.trimEnd().replace(/^/gm, ' ')}`],
  ]
  await writeFile(at('control'), control.map(([name, value]) => `${name}: ${value}\n`).join(''))
  await writeFile(at('conffiles'), '/etc/default/starling\n/etc/ufw/applications.d/starling\n')
  for (const script of ['preinst', 'postinst', 'prerm', 'postrm']) {
    // postrm runs when the package's files are gone.
    const functions = await text(project, 'undo-journal.sh')
    const code = (await text(project, script)).replace('. ./undo-journal.sh\n', () => functions)
    await writeFile(at(script), code)
    await chmod(at(script), 0o755)
  }
  await writeFile(at('md5sums'), await sums(root, installed))
}

async function sums(root: string, files: readonly string[]): Promise<string> {
  const lines: string[] = []
  for (const file of files) {
    const path = relative(root, file)
    if (path.startsWith('etc/') || (await lstat(file)).isSymbolicLink()) continue
    const sum = createHash('md5')
      .update(await readFile(file))
      .digest('hex')
    lines.push(`${sum}  ${path}\n`)
  }
  return lines.join('')
}
