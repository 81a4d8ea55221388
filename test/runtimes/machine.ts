/**
 * Gives a lab host its own host name, PID namespace and system directories, so that the guides' commands run on it
 * unchanged.
 */

import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { runtimesDirectory } from '../../setup/runtimes.ts'
import { executable, type LabHost } from '../../simulations/lab/host.ts'
import { removeControlGroups } from '../../simulations/lab/leftovers.ts'
import { LineBasedProcess } from '../../simulations/lab/line-program.ts'
import { until } from '../../simulations/lab/poll.ts'
import { childPidsOf } from '../../simulations/lab/processes.ts'
import {
  type LabProgramResult,
  run,
  runAllowingFailure,
  waitForExit,
} from '../../simulations/lab/programs.ts'
import { projectRoot } from '../project-root.ts'

/** The directories whose contents survive a simulated reboot, unlike /run. */
const persistentDirectories = [
  'etc',
  'opt',
  'usr/local',
  'usr/lib/cni',
  'var/lib',
  'var/log',
  'srv',
]
const searchPath = `/usr/local/bin:/usr/bin:/usr/sbin:${runtimesDirectory}/bin`

export abstract class MachineWithShell {
  readonly host: LabHost

  protected constructor(host: LabHost) {
    this.host = host
  }

  /** Runs lines of bash, and resolves with their output. Rejects at the first that fails. */
  async sh(script: string): Promise<string> {
    const { exitCode, stdout, stderr } = await this.tryScript(script)
    if (exitCode === 0) return stdout.trim()
    throw new Error(`${this.host.name}# ${script}\nexit code ${exitCode}\n${stdout}${stderr}`)
  }

  async succeeds(script: string): Promise<boolean> {
    return (await this.tryScript(script)).exitCode === 0
  }

  abstract tryScript(script: string): Promise<LabProgramResult>
}

export class IsolatedMachine extends MachineWithShell {
  /** The parent cgroup of this machine's containers. */
  readonly controlGroup: string
  #init: LineBasedProcess | undefined

  private constructor(host: LabHost) {
    super(host)
    this.controlGroup = `/${host.namespace}`
  }

  /** Creates and boots a machine, without installing starling. Commands run in /srv, which has a copy of deploy/. */
  static async bootOn(host: LabHost): Promise<IsolatedMachine> {
    const machine = new IsolatedMachine(host)
    for (const each of [...persistentDirectories, 'usr/local/bin'])
      await mkdir(machine.outerPathOf(each), { recursive: true })
    const basics = 'alternatives,passwd,group,protocols,services,ld.so.cache,os-release,iproute2'
    await run(['bash', '-c', `cp -a /etc/{${basics}} '${machine.outerPathOf('etc')}'`])
    const plugins = '/usr/lib/cni/{bridge,portmap,bandwidth,loopback,host-local,firewall}'
    await run(['bash', '-c', `cp ${plugins} '${machine.outerPathOf('usr/lib/cni')}'`])
    await run(['cp', '-r', join(projectRoot, 'deploy'), machine.outerPathOf('srv')])
    await machine.write('/etc/hosts', `127.0.0.1 localhost ${host.name}\n`)
    await machine.write('/etc/resolv.conf', '')
    await machine.write('/etc/machine-id', `${crypto.randomUUID().replaceAll('-', '')}\n`)
    await machine.boot()
    return machine
  }

  async boot(): Promise<void> {
    const script = [
      `hostname ${this.host.name}`,
      ...persistentDirectories.map((each) => `mount --bind '${this.outerPathOf(each)}' /${each}`),
      'mount -t tmpfs -o mode=755 tmpfs /run',
      // Remount /sys, because it shows the interfaces of the network namespace that mounted it.
      'mkdir /run/cgroup; mount --rbind /sys/fs/cgroup /run/cgroup; mount -t sysfs sysfs /sys',
      'mount --move /run/cgroup /sys/fs/cgroup',
      'mount --make-rshared /',
      'echo ready',
      // The shell remains PID 1 to reap orphans. It exits when stdin closes, even if the test is killed.
      'cat; exit',
    ]
    this.#init = await LineBasedProcess.start([
      ...['nsenter', `--net=/run/netns/${this.host.namespace}`],
      ...['unshare', '--mount-proc', '--uts', '--ipc', '--pid', '--kill-child'],
      ...['bash', '-ec', script.join('\n')],
    ])
  }

  /** Kills all of the machine's processes, which also removes its mounts. The network namespace remains. */
  async powerOff(): Promise<void> {
    if (!this.#init) return
    this.#init.child.stdin?.end()
    await waitForExit(this.#init.child)
    this.#init = undefined
    await removeControlGroups(this.host.namespace)
  }

  /**
   * Simulates a power cut and reboot. Clears bridges, firewall rules and routes, then applies /etc/sysctl.d and
   * /etc/tmpfiles.d.
   */
  async reboot(): Promise<void> {
    await this.powerOff()
    await this.boot()
    await this.sh(`nft flush ruleset; ip route flush proto 83; sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.lo.tag=0
      for link in $(ip -brief link show type bridge | cut -d ' ' -f 1); do ip link delete $link; done
      shopt -s nullglob
      for file in /etc/sysctl.d/*; do sysctl -ep $file; done
      for file in /etc/tmpfiles.d/*; do systemd-tmpfiles --create $file; done`)
  }

  installStarling(): Promise<void> {
    const script = `#!/bin/sh\nexec '${process.execPath}' '${executable}' "$@"\n`
    return this.write('/usr/local/bin/starling', script, 0o755)
  }

  /**
   * Runs a script and resolves even if it fails. The environment is minimal, so that the real machine's proxy settings
   * do not apply.
   */
  tryScript(script: string): Promise<LabProgramResult> {
    return runAllowingFailure([
      ...['nsenter', '--target', `${this.#initPid}`, '--net', '--mount', '--uts', '--ipc', '--pid'],
      ...['env', '--ignore-environment', '--chdir=/srv', `PATH=${searchPath}`, 'HOME=/srv'],
      ...['bash', '--norc', '-eo', 'pipefail', '-c', `exec < /dev/null\n${script}`],
    ])
  }

  /** Starts a daemon. `name` identifies it for `stopDaemon` and `readDaemonLog`. */
  async startDaemon(name: string, command: string): Promise<void> {
    await this.sh(`setsid ${command} &>> /var/log/${name}.log & echo $! > /run/lab-${name}.pid`)
  }

  async stopDaemon(name: string, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await this.sh(
      `pid=$(< /run/lab-${name}.pid); kill -${signal} $pid; while [ -e /proc/$pid ]; do sleep .1; done`,
    )
  }

  readDaemonLog(name: string): Promise<string> {
    return readFile(this.outerPathOf(`/var/log/${name}.log`), 'utf8')
  }

  async write(file: string, text: string, mode = 0o644): Promise<void> {
    await mkdir(join(this.outerPathOf(file), '..'), { recursive: true })
    await writeFile(this.outerPathOf(file), text, { mode })
  }

  /** Converts a path in one of the test machine's persistent directories to its path on the real machine. */
  outerPathOf(file: string): string {
    return join(this.host.directory, 'disk', file)
  }

  get #initPid(): number {
    const parent = this.#init?.child.pid
    const [pid] = parent === undefined ? [] : childPidsOf(parent)
    if (pid === undefined) throw new Error(`${this.host.name} is off`)
    return pid
  }
}

/** Repeats a script until it succeeds with output that matches `expected`, and returns the output. */
export function eventually(
  machine: MachineWithShell,
  script: string,
  expected = /^/,
): Promise<string> {
  let last = ''
  const check = async (): Promise<string | false> => {
    const { exitCode, stdout, stderr } = await machine.tryScript(script)
    last = stdout + stderr
    return exitCode === 0 && expected.test(stdout.trim()) && stdout.trim()
  }
  return until(() => `${machine.host.name}# ${script}\n${last}`, check, 60_000, {
    pauseMs: 300,
    pauseMsMax: 1_000,
  })
}

/** Waits until `status` has a problem, and returns its advice. `starling` is the command that runs the program. */
export async function adviceFor(
  machine: MachineWithShell,
  code: string,
  starling = 'starling',
): Promise<string> {
  const status = await eventually(machine, `${starling} status --json || true`, new RegExp(code))
  return JSON.parse(status).problems.find((each: { code: string }) => each.code === code).mend
}
