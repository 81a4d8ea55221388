/** Implements `npm run setup`, which prepares a machine for the tests that need root. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { blocksNestedContainers, enableNestedContainers } from './cgroup-nesting.ts'
import { retryDownload } from './download.ts'
import { allPackages, isThere, type Lack, lacking, path, textOf } from './machine.ts'
import { withoutDaemons } from './no-daemons.ts'

const quick = ['--yes', '-qq', '-o', 'DPkg::Lock::Timeout=120']
const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
const print = (line: string): void => console.error(`setup: ${line}`)
const packages = process.argv.includes('--release') ? allPackages : undefined

process.exitCode = await installMissing()
if (blocksNestedContainers()) prepareCgroups()

function prepareCgroups(): void {
  try {
    enableNestedContainers()
    print("moved this container's processes to the cgroup /init, so that it can run containers.")
  } catch (error) {
    // Not a failure, because the packages may be meant for an image. The tests refuse to start here.
    print(`this container cannot run others (${error}). The tests need root in a privileged one.`)
  }
}

async function installMissing(): Promise<number> {
  const missing = lacking(packages)
  if (missing.length === 0) {
    print('nothing is missing.')
    return 0
  }
  const list = missing.map(textOf).join(', ')
  if (!isThere('apt-get')) {
    print(
      `there is no apt-get here. Install by hand what brings these of Debian's packages: ${list}`,
    )
    return 1
  }
  if (process.getuid?.() !== 0) {
    print(`installing ${list} needs root: sudo npm run setup`)
    return 1
  }
  print(`installing by apt-get, without starting a daemon: ${list}`)
  const succeeded = await withoutDaemons(() => install(missing), print)
  return report(succeeded, missing)
}

/**
 * Passes signals on to apt-get and ends after it. The handlers exist before it starts, because a signal may come at any
 * time.
 */
async function install(missing: readonly Lack[]): Promise<boolean> {
  let interrupted = false
  let child: ChildProcess | undefined
  const pass = (signal: NodeJS.Signals): void => {
    interrupted = true
    child?.kill(signal)
  }
  const aptGet = async (command: string, ...words: string[]): Promise<boolean> => {
    const env = { ...process.env, PATH: path, DEBIAN_FRONTEND: 'noninteractive' }
    child = spawn('apt-get', [command, ...quick, ...words], { env, stdio: 'inherit' })
    const [code] = (await once(child, 'exit')) as [number | null]
    return code === 0
  }
  for (const signal of signals) process.on(signal, pass)
  const names = missing.map((lack) => lack.package)
  try {
    await retryDownload('the packages', async () => {
      // An unrelated package source may be unreachable. Only the installation itself matters.
      if (!interrupted) await aptGet('update')
      if (interrupted || (await aptGet('install', '--no-install-recommends', ...names))) return
      if (!interrupted) throw new Error('apt-get install failed')
    })
    return !interrupted
  } catch {
    return false
  } finally {
    for (const signal of signals) process.off(signal, pass)
  }
}

function report(succeeded: boolean, wanted: readonly Lack[]): number {
  const left = lacking(packages)
  if (!succeeded || left.length > 0) {
    print(
      `not done; still missing: ${left.map(textOf).join(', ') || 'nothing, but apt-get failed'}`,
    )
    return 1
  }
  print('done: nothing is missing.')
  if (wanted.some((lack) => lack.package === 'docker.io'))
    print(
      'systemd, where there is one, starts Docker at the next boot. The tests do not need that: ' +
        'systemctl disable docker.service docker.socket containerd.service',
    )
  return 0
}
