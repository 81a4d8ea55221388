/** Runs dockerd in the network namespace of a lab host, with its own directories and /run. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { path } from '../../setup/machine.ts'
import { ready } from '../chaos/daemon.ts'
import { Docker } from '../chaos/docker.ts'
import { removeRemains } from '../chaos/remains.ts'
import { Container } from './container.ts'
import type { LabHost } from './host.ts'
import { ip } from './iproute.ts'
import { end } from './programs.ts'

export class LabDockerd {
  readonly docker: Docker
  /** In the format of DOCKER_HOST. */
  readonly endpoint: string
  /** The path at which this dockerd looks for starling's driver. */
  readonly plugin: string
  readonly #host: LabHost
  readonly #directory: string
  /** Keeps the mount namespace, so that containers survive their dockerd. */
  #keeper: ChildProcess | undefined
  #daemon: ChildProcess | undefined

  constructor(host: LabHost) {
    this.#host = host
    this.#directory = join(host.directory, 'docker')
    this.endpoint = `unix://${join(this.#directory, 'docker.sock')}`
    this.docker = new Docker(this.endpoint)
    this.plugin = join(host.directory, 'plugins', 'starling.sock')
  }

  /** Creates the mount namespace, in which Docker finds only this host's plugins. */
  async prepare(): Promise<void> {
    const plugins = join(this.#host.directory, 'plugins')
    await mkdir(plugins, { recursive: true })
    await mkdir(this.#directory, { recursive: true })
    const script = [
      'mount -t tmpfs tmpfs /run',
      'mkdir -p /run/docker/plugins',
      `mount --bind '${plugins}' /run/docker/plugins`,
      'echo ready',
      // Ends with this process, even if that is killed.
      'exec cat',
    ].join(' && ')
    const words = [`--net=/run/netns/${this.#host.namespace}`, 'unshare', '--mount', 'sh', '-c']
    const keeper = spawn('nsenter', [...words, script], { stdio: ['pipe', 'pipe', 'inherit'] })
    this.#keeper = keeper
    await Promise.race([
      once(keeper.stdout, 'data'),
      once(keeper, 'exit').then(([code]) => {
        throw new Error(`${this.#host.name}: no mount namespace, exit code ${code}`)
      }),
    ])
  }

  async start(): Promise<void> {
    const directory = this.#directory
    const daemon = spawn(
      'nsenter',
      [
        ...[`--mount=/proc/${this.#keeper?.pid}/ns/mnt`],
        ...[`--net=/run/netns/${this.#host.namespace}`],
        'dockerd',
        ...['--data-root', join(directory, 'data')],
        ...['--exec-root', join(directory, 'exec')],
        ...['--pidfile', join(directory, 'dockerd.pid')],
        ...['--host', this.endpoint],
        // Used to find the processes of a killed run.
        ...['--cgroup-parent', `/${this.#host.namespace}`],
        ...['--bridge=none', '--live-restore'],
      ],
      {
        // In its own process group, so that Ctrl-C only reaches this process, which then ends the daemon.
        detached: true,
        env: { ...process.env, PATH: path },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    )
    this.#daemon = daemon
    await ready(daemon)
  }

  /** The containers go on. */
  async stop(): Promise<void> {
    if (this.#daemon) await end(this.#daemon)
  }

  /** Starts a container that only sleeps, and joins its network namespace. */
  async run(name: string, ...words: readonly string[]): Promise<Container> {
    await this.docker.run('run', '--detach', '--name', name, ...words)
    return this.join(name)
  }

  async join(name: string): Promise<Container> {
    const format = '{{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'
    const printed = await this.docker.run('inspect', '--format', format, name)
    const [pid, address = ''] = printed.trim().split(' ')
    const namespace = `${this.#host.namespace}-${name}`
    await ip(`netns attach ${namespace} ${pid}`)
    const container = new Container(`${this.#host.name}/${name}`, namespace, address)
    await container.start()
    this.#host.containers.push(container)
    return container
  }

  /** Ends dockerd and removes everything, including the host's namespace. */
  async remove(): Promise<void> {
    await this.stop()
    await Promise.all(this.#host.containers.map((container) => container.stop()))
    if (this.#keeper) await end(this.#keeper)
    await removeRemains({ namespace: this.#host.namespace, directory: this.#directory })
  }
}
