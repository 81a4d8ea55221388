/** Simulates a machine without programs: a mount namespace in which /usr/bin and others are empty. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'

export interface ChildResult {
  readonly exitCode: number | null
  readonly stderr: string
  readonly stdout: string
}

const project = join(import.meta.dirname, '../..')
/** The only programs available, apart from those that a test installs. */
const basePrograms = ['sh', 'chmod', 'sleep']
/**
 * Empty directories are mounted over these paths, so that nothing appears to be installed. All the paths exist on a
 * machine where `npm run setup` has run.
 */
const hiddenDirectories = [
  ...['/usr/include', '/usr/aarch64-linux-gnu/include', '/usr/lib/cni'],
  ...['grpc', 'google/protobuf'].map((name) => `/usr/lib/python3/dist-packages/${name}`),
  // Hide these directories last, because they contain `mount`, which is needed to hide the other paths.
  ...['/usr/sbin', '/usr/bin'],
]

export class FakeUnprovisionedMachine {
  readonly #directory = mkdtempSync(join(tmpdir(), 'starling-setup-'))
  readonly policyRcPath = this.#outerPathOf('/usr/sbin/policy-rc.d')

  constructor() {
    for (const folder of [...hiddenDirectories, '/usr/include/google/protobuf']) {
      mkdirSync(this.#outerPathOf(folder), { recursive: true })
    }
    for (const name of basePrograms)
      copyFileSync(`/bin/${name}`, this.#outerPathOf(`/usr/bin/${name}`))
    writeFileSync(this.#outerPathOf('/usr/bin/apt-log'), '')
  }

  /** Installs a fake program as a shell script, which should use only shell built-ins. */
  install(name: string, script = ''): void {
    writeFileSync(this.#outerPathOf(name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }

  uninstall(name: string): void {
    rmSync(this.#outerPathOf(name))
  }

  /** Installs an apt-get that records its arguments, and runs `script` on "install". */
  installAptGet(script: string): void {
    this.install(
      '/usr/bin/apt-get',
      `echo "$@" >> /usr/bin/apt-log\n[ "$1" = install ] || exit 0\n${script}`,
    )
  }

  get aptGetCalls(): string[] {
    return readFileSync(this.#outerPathOf('/usr/bin/apt-log'), 'utf8').split('\n').filter(Boolean)
  }

  /**
   * Runs one of the project's scripts in a new mount namespace that hides the installed programs. `nodeFlags` are
   * passed to Node, and `args` to the script.
   */
  start(
    file: string,
    nodeFlags: readonly string[] = [],
    args: readonly string[] = [],
  ): ChildProcess {
    const mounts = hiddenDirectories
      .map((folder) => `mount --bind ${this.#outerPathOf(folder)} ${folder}`)
      .join(' && ')
    const words = ['--mount', 'sh', '-c', `${mounts} && exec "$@"`, 'sh', process.execPath]
    return spawn('unshare', [...words, ...nodeFlags, join(project, file), ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
      env: { PATH: '/usr/sbin:/usr/bin' },
    })
  }

  async run(
    file: string,
    nodeFlags: readonly string[] = [],
    args: readonly string[] = [],
  ): Promise<ChildResult> {
    return waitForExitAndOutput(this.start(file, nodeFlags, args))
  }

  remove(): void {
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #outerPathOf(path: string): string {
    return join(this.#directory, path)
  }
}

export async function waitForExitAndOutput(child: ChildProcess): Promise<ChildResult> {
  if (!child.stdout || !child.stderr) throw new TypeError('the child has no pipes')
  const closed = once(child, 'close')
  const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr)])
  const [exitCode] = (await closed) as [number | null]
  return { exitCode, stdout, stderr }
}
