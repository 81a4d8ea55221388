/**
 * Implements `npm run test:bare -- COMMAND`, which runs a shell command as an ordinary user in a minimal Debian chroot.
 * The chroot has this machine's Node and npm, the sources without `.git`, and a filled npm cache. It has no network.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { appendFile, cp, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { run, stopProcess } from '../simulations/lab/programs.ts'
import { registerCleanup, runMainWithCleanup } from '../simulations/lab/run-with-cleanup.ts'
import { MinimalDebianRootfs } from './deploy/bare-debian.ts'
import { projectRoot } from './project-root.ts'

const home = '/home/user'
const sources = `${home}/starling`

await runMainWithCleanup(() => main(process.argv.slice(2).join(' ')))

async function main(command: string): Promise<number> {
  const { npm_node_execpath: node, npm_execpath: npm } = process.env
  if (command === '' || !node || !npm || process.getuid?.() !== 0) {
    console.error(
      "bare: run it as root on Debian, like this: npm run test:bare -- 'npm ci && npm test'",
    )
    return 2
  }
  const directory = await mkdtemp(join(tmpdir(), 'starling-bare-'))
  registerCleanup(() => rm(directory, { recursive: true, force: true }))
  // Install Debian's essential packages plus libstdc++, which Node needs.
  const { root } = await MinimalDebianRootfs.make(join(directory, 'root'), ['libstdc++6'])
  await cp(node, join(root, 'usr/local/bin/node'), { dereference: true })
  await cp(dirname(dirname(npm)), join(root, 'usr/local/lib/npm'), { recursive: true })
  await symlink('../lib/npm/bin/npm-cli.js', join(root, 'usr/local/bin/npm'))
  await writeFile(join(root, 'etc/hosts'), '127.0.0.1 localhost\n::1 localhost\n')
  await writeFile(join(root, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n')
  await appendFile(join(root, 'etc/passwd'), `user:x:1000:1000::${home}:/bin/sh\n`)
  await appendFile(join(root, 'etc/group'), 'user:x:1000:\n')
  await copySources(join(root, sources))
  await fillNpmCache(root)
  await run(['chown', '-R', '1000:1000', join(root, home)])
  return runInChroot(root, command)
}

async function copySources(destination: string): Promise<void> {
  const listing = ['ls-files', '-z', '--cached', '--others', '--exclude-standard']
  const listed = await run(['git', '-c', 'safe.directory=*', ...listing], { cwd: projectRoot })
  for (const file of listed.split('\0')) {
    const from = join(projectRoot, file)
    if (file !== '' && existsSync(from)) await cp(from, join(destination, file))
  }
}

/** Fills npm's cache from outside the chroot, where the registry's certificates and proxy are configured. */
async function fillNpmCache(root: string): Promise<void> {
  const cwd = join(root, sources)
  const options = ['--ignore-scripts', '--no-audit', '--cache', join(root, home, '.npm')]
  await run(['npm', 'ci', '--prefix', cwd, ...options], { cwd, timeoutMs: 600_000 })
  await rm(join(cwd, 'node_modules'), { recursive: true })
  const registry = (await run(['npm', 'config', 'get', 'registry'])).trim()
  const settings = [`registry=${registry}`, 'offline=true', 'audit=false', 'update-notifier=false']
  await writeFile(join(root, home, '.npmrc'), `${settings.join('\n')}\n`)
}

async function runInChroot(root: string, command: string): Promise<number> {
  const script = `ip link set lo up
    mount -t proc proc "$1/proc"
    mount -t sysfs -o ro sysfs "$1/sys"
    mount --rbind /dev "$1/dev"
    mount -t tmpfs tmpfs "$1/dev/shm"
    chroot --userspec=1000:1000 "$1" env -i -C ${sources} HOME=${home} CI="$CI" PATH=/usr/local/bin:/usr/bin sh -c "$2"`
  const namespaces = ['--mount', '--net', '--pid', '--fork', '--kill-child']
  const args = [...namespaces, 'sh', '-ec', script, 'sh', root, command]
  const child = spawn('unshare', args, { stdio: 'inherit' })
  registerCleanup(() => stopProcess(child, 'SIGKILL'))
  await once(child, 'exit')
  return child.exitCode ?? 1
}
