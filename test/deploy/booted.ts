/** Boots a Debian root directory on a lab host, with systemd as PID 1, isolated from the real machine. */

import { type ChildProcess, spawn } from 'node:child_process'
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { LabHost } from '../../simulations/lab/host.ts'
import { removeControlGroups, removeDockerdLeftovers } from '../../simulations/lab/leftovers.ts'
import { until } from '../../simulations/lab/poll.ts'
import type { LabProgramResult } from '../../simulations/lab/programs.ts'
import { type MinimalDebianRootfs, runAndCapture } from './bare-debian.ts'

/**
 * The systemd targets whose default units are disabled before booting. Those units would change the real machine's
 * sysctls and slow down the boot.
 */
const targetsToClear = [
  'sysinit',
  'sockets',
  'timers',
  'multi-user',
  'graphical',
  'local-fs',
  'getty',
]
const unitDirectory = '/usr/lib/systemd/system'

export class BootedSystem {
  readonly #host: LabHost
  readonly #debian: MinimalDebianRootfs
  readonly #process: ChildProcess
  #pid = 0

  private constructor(host: LabHost, debian: MinimalDebianRootfs, process: ChildProcess) {
    this.#host = host
    this.#debian = debian
    this.#process = process
  }

  static async boot(host: LabHost, debian: MinimalDebianRootfs): Promise<BootedSystem> {
    for (const name of targetsToClear)
      await rm(join(debian.root, unitDirectory, `${name}.target.wants`), {
        recursive: true,
        force: true,
      })
    const release = await readFileOrEmpty(join(debian.root, 'usr/lib/os-release'))
    // Offer cgroup v1 hierarchies only to Debian 12 (bookworm). In later releases, systemd refuses them.
    const groups = await listCgroupMounts(release.includes('bookworm') ? /^cgroup2?$/ : /^cgroup2$/)
    const script = bootScript(host.namespace, debian.root, groups)
    const words = [`--net=/run/netns/${host.namespace}`, 'sh', '-c', script]
    const child = spawn('nsenter', words, { stdio: ['ignore', 'inherit', 'inherit'] })
    const booted = new BootedSystem(host, debian, child)
    try {
      await booted.#waitUntilBooted()
      return booted
    } catch (error) {
      await booted.remove()
      throw error
    }
  }

  async #waitUntilBooted(): Promise<void> {
    const { pid } = this.#process
    this.#pid = await until('systemd starts', async () => {
      const [first = ''] = (await readFileOrEmpty(`/proc/${pid}/task/${pid}/children`)).split(' ')
      return (await readFileOrEmpty(`/proc/${first}/comm`)) === 'systemd\n' && Number(first)
    })
    await until(
      'systemd has booted',
      async () => {
        const { stdout } = await this.run('systemctl', 'is-system-running')
        return ['running', 'degraded'].includes(stdout.trim())
      },
      120_000,
    )
  }

  /** Runs a command in the booted system. Resolves even if the command fails. */
  run(...argv: readonly string[]): Promise<LabProgramResult> {
    const namespaces = ['--mount', '--net', '--pid', '--uts', '--ipc', '--cgroup', '--root', '--wd']
    return runAndCapture(['nsenter', '--target', String(this.#pid), ...namespaces, ...argv])
  }

  /** Returns a property of a unit, as systemd prints it. */
  async unitProperty(unit: string, name: string): Promise<string> {
    return (await this.run('systemctl', 'show', '--value', '--property', name, unit)).stdout.trim()
  }

  /** Kills all processes of the system at once. Its files and network namespace remain. */
  async powerOff(): Promise<void> {
    this.#process.kill('SIGKILL')
    // Wait for systemd to exit. It is PID 1 of its namespace, so all other processes are gone by then.
    await until('systemd has ended', async () =>
      /^$|\) Z /.test(await readFileOrEmpty(`/proc/${this.#pid}/stat`)),
    )
    await removeControlGroups(this.#host.namespace)
  }

  /** Kills the system and removes its root directory and the host's network namespace. */
  async remove(): Promise<void> {
    this.#process.kill('SIGKILL')
    await removeDockerdLeftovers({ namespace: this.#host.namespace, directory: this.#debian.root })
  }
}

/** Reads a file. Returns an empty string on failure, as for the /proc files of a process that has exited. */
const readFileOrEmpty = (file: string): Promise<string> => readFile(file, 'latin1').catch(() => '')

/**
 * Lists the mount points of the cgroup hierarchies. Skips cpuset, because a process cannot join a new cpuset group
 * without further setup.
 */
async function listCgroupMounts(types: RegExp): Promise<string[]> {
  const mounts = (await readFile('/proc/self/mounts', 'utf8')).split('\n')
  return mounts
    .map((line) => line.split(' '))
    .filter(([, , type = '']) => types.test(type))
    .map(([, path = '']) => path)
    .filter((path) => !path.endsWith('/cpuset'))
}

/**
 * Returns a shell script that enters new cgroups and namespaces, and then boots systemd with `root` as the root
 * directory.
 */
function bootScript(name: string, root: string, groups: readonly string[]): string {
  // Only the forked child enters them. On cgroup v2, systemd gets no controllers while a process that it cannot see
  // stays in its top cgroup.
  const enter = [
    'set -e',
    ...groups.flatMap((group) => [
      `mkdir -p ${group}/${name}`,
      `echo 0 > ${group}/${name}/cgroup.procs`,
    ]),
    'exec unshare --cgroup sh -c "$0"',
  ].join('\n')
  return `exec unshare --mount --pid --fork --kill-child --uts --ipc sh -c '${enter}' '${mountAndInitScript(name, root, groups)}'`
}

/**
 * Returns the script that mounts the kernel filesystems and starts systemd. Of the sysctls, only the network ones are
 * writable.
 */
function mountAndInitScript(name: string, root: string, groups: readonly string[]): string {
  const top = '/sys/fs/cgroup'
  return [
    'set -e',
    'mount --make-rprivate /',
    `mount --bind ${root} ${root}`,
    `cd ${root}`,
    'mount -t proc proc proc',
    'mount --bind proc/sys proc/sys',
    'mount --bind proc/sys/net proc/sys/net',
    'mount -o remount,bind,ro proc/sys',
    'mount -t sysfs sysfs sys',
    'mount --rbind /dev dev',
    'mount -t tmpfs -o mode=755 tmpfs run',
    ...(groups.length === 1
      ? [`mount --bind ${groups[0]}/${name} .${top}`]
      : [
          `mount -t tmpfs tmpfs .${top}`,
          ...groups.flatMap((group) => [
            `mkdir -p .${group}`,
            `mount --bind ${group}/${name} .${group}`,
          ]),
        ]),
    'pivot_root . mnt',
    'umount --lazy mnt',
    // Make mount propagation shared, as systemd does when it boots a real machine.
    'mount --make-rshared /',
    // This variable tells systemd that it runs in a container.
    'exec env -i container=starling PATH=/usr/sbin:/usr/bin /usr/lib/systemd/systemd --system --unit=multi-user.target --log-target=null',
  ].join('\n')
}
