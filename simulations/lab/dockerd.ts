/** Runs a private dockerd in a network namespace, so that it leaves no traces on the machine. */

import type { ChildProcess } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Container } from './container.ts'
import { startDaemonViaNsenter } from './daemon.ts'
import { DockerCli } from './docker.ts'
import type { LabHost } from './host.ts'
import { addNamespace } from './iproute.ts'
import { type DockerdLocation, removeDockerdLeftovers } from './leftovers.ts'
import { LineBasedProcess } from './line-program.ts'
import { requirePackages, stopProcess } from './programs.ts'
import { registerCleanup } from './run-with-cleanup.ts'

/** Checks that Docker and the tools to run it are installed. Rejects with an error that names what is missing. */
export async function requireDocker(): Promise<void> {
  requirePackages(['docker.io', 'docker-compose', 'util-linux'])
}

export class Dockerd {
  readonly docker: DockerCli
  /** The daemon's socket address, in the format of DOCKER_HOST. */
  readonly endpoint: string
  readonly location: DockerdLocation
  /**
   * A helper process that holds dockerd's mount namespace open, so that containers survive a restart of dockerd.
   * Undefined if dockerd has no mount namespace of its own.
   */
  protected mountNamespaceHolder: LineBasedProcess | undefined
  readonly #flags: readonly string[]
  #child: ChildProcess | undefined

  /** Stops dockerd and its containers, and removes its mounts, cgroups, directory and network namespace. */
  readonly remove: () => Promise<void> = registerCleanup(async () => {
    await this.stop()
    await this.mountNamespaceHolder?.stop()
    await removeDockerdLeftovers(this.location)
  })

  protected constructor(location: DockerdLocation, flags: readonly string[] = []) {
    this.location = location
    this.#flags = flags
    this.endpoint = `unix://${join(location.directory, 'docker.sock')}`
    this.docker = new DockerCli(this.endpoint)
  }

  /**
   * Starts a dockerd in a new network namespace, with Docker's iptables rules turned off. Its containers serve as
   * cluster hosts.
   */
  static async startIsolated(name: string): Promise<Dockerd> {
    await cleanUpIsolatedDockerd(name)
    const flags = ['--iptables=false', '--ip6tables=false', '--ip-forward=false']
    const dockerd = new Dockerd(locationOf(name), flags)
    try {
      await addNamespace(dockerd.location.namespace)
      await dockerd.start()
    } catch (error) {
      await dockerd.remove()
      throw error
    }
    return dockerd
  }

  /** The pid of the most recently started dockerd. */
  get pid(): number | undefined {
    return this.#child?.pid
  }

  async start(containers: 'outlive it' | 'end with it' = 'outlive it'): Promise<void> {
    const { namespace, directory } = this.location
    await mkdir(directory, { recursive: true })
    const words = [
      ...(this.mountNamespaceHolder
        ? [`--mount=/proc/${this.mountNamespaceHolder.child.pid}/ns/mnt`]
        : []),
      `--net=/run/netns/${namespace}`,
      'dockerd',
      ...['--data-root', join(directory, 'data')],
      ...['--exec-root', join(directory, 'exec')],
      ...['--pidfile', join(directory, 'dockerd.pid')],
      ...['--host', this.endpoint],
      // Put all containers under one cgroup, so that the cleanup can find their processes after a run was killed.
      ...['--cgroup-parent', `/${namespace}`],
      ...['--bridge=none', ...this.#flags],
      ...(containers === 'outlive it' ? ['--live-restore'] : []),
    ]
    this.#child = await startDaemonViaNsenter(words, 'API listen on')
  }

  stop(signal?: NodeJS.Signals): Promise<void> {
    return stopProcess(this.#child, signal)
  }
}

/** The dockerd of a lab host, with its own /run. */
export class LabDockerd extends Dockerd {
  /** The socket at which this dockerd looks for starling's Docker plugin. */
  readonly pluginSocket: string
  readonly #host: LabHost

  constructor(host: LabHost) {
    super({ namespace: host.namespace, directory: join(host.directory, 'docker') })
    this.#host = host
    this.pluginSocket = join(host.directory, 'plugins', 'starling.sock')
  }

  /** Creates the mount namespace, in which Docker finds only this host's plugins. */
  async createMountNamespace(): Promise<void> {
    const plugins = join(this.#host.directory, 'plugins')
    await mkdir(plugins, { recursive: true })
    const script = [
      'mount -t tmpfs tmpfs /run',
      'mkdir -p /run/docker/plugins',
      `mount --bind '${plugins}' /run/docker/plugins`,
      'echo ready',
      // `cat` holds the mount namespace open. It exits when its stdin closes, so it ends with this Node process even
      // if Node is killed.
      'exec cat',
    ].join(' && ')
    this.mountNamespaceHolder = await LineBasedProcess.start([
      'unshare',
      '--mount',
      'sh',
      '-c',
      script,
    ])
  }

  /** Starts a container that only sleeps, and runs an echo server in its network namespace. */
  async runContainer(name: string, ...args: readonly string[]): Promise<Container> {
    await this.docker.run('run', '--detach', '--name', name, ...args)
    return this.startEchoServer(name)
  }

  async startEchoServer(name: string): Promise<Container> {
    const format = '{{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'
    const [pid, address = ''] = (await this.docker.inspect(name, format)).split(' ')
    return this.#host.startEchoServer(name, address, Number(pid))
  }
}

/** Removes whatever `Dockerd.startIsolated(name)` left behind in a run that was killed. */
export const cleanUpIsolatedDockerd = (name: string): Promise<void> =>
  removeDockerdLeftovers(locationOf(name))

const locationOf = (name: string): DockerdLocation => ({
  namespace: `${name}-docker`,
  directory: join(tmpdir(), `${name}-docker`),
})
