/** Runs containerd in the network namespace of a lab host, with its own directories and CNI networks. */

import { type ChildProcess, spawn } from 'node:child_process'
import { cp, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { path } from '../../setup/machine.ts'
import { copyPrograms } from '../chaos/image.ts'
import type { Container } from './container.ts'
import { startDaemonViaNsenter } from './daemon.ts'
import type { LabHost } from './host.ts'
import { removeDockerdLeftovers } from './leftovers.ts'
import { run, stopProcess } from './programs.ts'

/** The CNI plugins to install. `loopback` is included because containerd's CRI service needs it. */
const plugins = ['bridge', 'portmap', 'bandwidth', 'loopback'] as const

const containerdConfig = 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n'

export class LabContainerd {
  readonly #host: LabHost
  readonly #directory: string
  #daemon: ChildProcess | undefined

  constructor(host: LabHost) {
    this.#host = host
    this.#directory = join(host.directory, 'containerd')
  }

  /** The directories that this host's runtimes see as /opt/cni/bin and /etc/cni/net.d. */
  get binDir(): string {
    return join(this.#directory, 'bin')
  }
  get confDir(): string {
    return join(this.#directory, 'etc/cni/net.d')
  }

  /** The directory in which libcni caches results. */
  get cacheDir(): string {
    return join(this.root, 'var/lib/cni/results')
  }

  /**
   * The path to the root of containerd's mount namespace. It shows the files that this host's container runtimes and
   * CNI plugins see.
   */
  get root(): string {
    return `/proc/${this.#daemon?.pid}/root`
  }

  get socket(): string {
    return join(this.#directory, 'containerd.sock')
  }

  /** Starts containerd, and resolves once it is ready. */
  async start(): Promise<void> {
    const directory = this.#directory
    await mkdir(this.binDir, { recursive: true })
    for (const plugin of plugins) await cp(join('/usr/lib/cni', plugin), join(this.binDir, plugin))
    const root = join(directory, 'container')
    await mkdir(root)
    await copyPrograms(root, ['sleep'])
    await writeFile(join(directory, 'config.toml'), containerdConfig)
    const mounts = [
      // Make all mounts private, so that new mounts do not propagate out of this mount namespace. Then make them
      // shared within the namespace, as systemd would.
      'mount --make-rprivate / && mount --make-rshared /',
      // Mount a private copy of /etc rather than an empty directory, because Debian's iptables is found through a
      // symlink in /etc.
      `cp -a /etc '${directory}' && mkdir -p '${this.confDir}' && mount --bind '${directory}/etc' /etc`,
      `mount -t tmpfs tmpfs /opt && mkdir -p /opt/cni/bin && mount --bind '${this.binDir}' /opt/cni/bin`,
      // Give containerd its own /run for the shims' sockets, and its own /var/lib for libcni's cache.
      'mount -t tmpfs tmpfs /run',
      'mount -t tmpfs tmpfs /var/lib',
    ]
    const command = [
      'exec containerd',
      `--config '${directory}/config.toml' --address '${this.socket}'`,
      `--root '${directory}/root' --state '${directory}/state'`,
    ]
    const script = [...mounts, command.join(' ')].join(' && ')
    const words = [`--net=/run/netns/${this.#host.namespace}`, 'unshare', '--mount', 'sh', '-c']
    this.#daemon = await startDaemonViaNsenter([...words, script], 'containerd successfully booted')
  }

  /** Starts `ctr run --cni`, which runs until the container exits. `extraFlags` holds additional flags. */
  run(id: string, ...extraFlags: readonly string[]): ChildProcess {
    const place = ['--cgroup', `/${this.#host.namespace}/${id}`, '--rootfs']
    const root = join(this.#directory, 'container')
    const words = ['run', '--cni', ...extraFlags, ...place, root, id, '/bin/sleep', '100000']
    return spawn('nsenter', this.#nsenterArgs(words), {
      env: { ...process.env, PATH: path },
      stdio: ['ignore', 'inherit', 'inherit'],
    })
  }

  ctr(...args: readonly string[]): Promise<string> {
    return run(['nsenter', ...this.#nsenterArgs(args)])
  }

  /** Process id of the container's first process, if any. */
  async pidOf(id: string): Promise<number | undefined> {
    const line = (await this.ctr('task', 'ls'))
      .split('\n')
      .find((each) => each.startsWith(`${id} `))
    const [, pid, state] = line?.split(/\s+/) ?? []
    return state === 'RUNNING' ? Number(pid) : undefined
  }

  /** Removes the container. If it was started with `--detach`, the CNI plugins get no DEL call. */
  async removeContainer(id: string): Promise<void> {
    await this.ctr('task', 'rm', '--force', id)
    await this.ctr('container', 'rm', id)
  }

  /** Starts an echo server in the container's network namespace, so that tests can exchange traffic with it. */
  async startEchoServer(id: string, address: string): Promise<Container> {
    return this.#host.startEchoServer(id, address, await this.pidOf(id))
  }

  /** Stops containerd and removes everything, including the host's namespace. */
  async remove(): Promise<void> {
    await Promise.all(this.#host.containers.map((container) => container.stop()))
    await stopProcess(this.#daemon)
    await removeDockerdLeftovers({ namespace: this.#host.namespace, directory: this.#directory })
  }

  /** Returns nsenter's arguments for running `ctr` in containerd's network and mount namespaces. */
  #nsenterArgs(words: readonly string[]): string[] {
    const pid = this.#daemon?.pid
    return [
      `--mount=/proc/${pid}/ns/mnt`,
      `--net=/proc/${pid}/ns/net`,
      'ctr',
      '--address',
      this.socket,
      ...words,
    ]
  }
}
