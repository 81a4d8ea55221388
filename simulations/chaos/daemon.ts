/** A private Docker daemon that leaves no traces on the machine. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { path } from '../../setup/machine.ts'
import { addNamespace } from '../lab/iproute.ts'
import { end, requirePackages } from '../lab/programs.ts'
import { Docker } from './docker.ts'
import { type Place, removeRemains } from './remains.ts'

const readyWithinMs = 120_000
/** The latest lines of output to keep. */
const linesMax = 200

/** Rejects with an error that names what is missing. */
export async function requireDocker(): Promise<void> {
  requirePackages(['docker.io', 'docker-compose', 'util-linux'])
}

/** Runs in its own network namespace, so that its bridges, firewall and sysctls are separate from the machine's. */
export class Daemon {
  readonly docker: Docker
  readonly #place: Place
  #child: ChildProcess | undefined

  private constructor(place: Place) {
    this.#place = place
    this.docker = new Docker(`unix://${socketOf(place)}`)
  }

  /** Removes the remains of a killed run with the same name first. */
  static async start(name: string): Promise<Daemon> {
    const place = placeOf(name)
    await removeRemains(place)
    await mkdir(place.directory, { recursive: true })
    await addNamespace(place.namespace)
    const daemon = new Daemon(place)
    try {
      await daemon.startAgain()
    } catch (error) {
      await daemon.stop()
      throw error
    }
    return daemon
  }

  /** 0 if it is not running. */
  get pid(): number {
    return this.#child?.pid ?? 0
  }

  /** Containers do not notice a crash of the daemon. */
  async crash(): Promise<void> {
    const child = this.#child
    if (!child) return
    const ended = once(child, 'exit')
    child.kill('SIGKILL')
    await ended
    this.#child = undefined
  }

  /** Shuts down as before a reboot. Containers that should end with the daemon are stopped. */
  async shutDown(): Promise<void> {
    if (this.#child) await end(this.#child)
    this.#child = undefined
  }

  async startAgain(containers: 'outlive it' | 'end with it' = 'outlive it'): Promise<void> {
    const words = [
      ...daemonWords(this.#place),
      ...(containers === 'outlive it' ? ['--live-restore'] : []),
    ]
    const child = spawn('nsenter', words, {
      // In its own process group, so that Ctrl-C only reaches this process, which then ends the daemon.
      detached: true,
      env: { ...process.env, PATH: path },
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    this.#child = child
    await ready(child)
  }

  async stop(): Promise<void> {
    await this.shutDown()
    await removeRemains(this.#place)
    await rm(this.#place.directory, { recursive: true, force: true })
  }
}

/** Removes the remains of a killed run with this name, if any. */
export const removeDaemon = (name: string): Promise<void> => removeRemains(placeOf(name))

const placeOf = (name: string): Place => ({
  namespace: `${name}-docker`,
  directory: join(tmpdir(), `${name}-docker`),
})

const socketOf = ({ directory }: Place): string => join(directory, 'docker.sock')

function daemonWords(place: Place): string[] {
  const { namespace, directory } = place
  return [
    `--net=/run/netns/${namespace}`,
    'dockerd',
    ...['--data-root', join(directory, 'data')],
    ...['--exec-root', join(directory, 'exec')],
    ...['--pidfile', join(directory, 'dockerd.pid')],
    ...['--host', `unix://${socketOf(place)}`],
    // Used to find the processes of a killed run.
    ...['--cgroup-parent', `/${namespace}`],
    ...['--iptables=false', '--ip6tables=false', '--ip-forward=false', '--bridge=none'],
  ]
}

/** Resolves once the daemon listens. Rejects with its last output. */
export async function ready(child: ChildProcess): Promise<void> {
  if (!child.stderr) throw new Error('dockerd has no output')
  const lines: string[] = []
  const reader = createInterface({ input: child.stderr })
  const listening = new Promise<void>((resolve) => {
    reader.on('line', (line) => {
      lines.push(line)
      if (lines.length > linesMax) lines.shift()
      if (line.includes('API listen on')) resolve()
    })
  })
  const late = AbortSignal.timeout(readyWithinMs)
  const failed = Promise.race([
    once(child, 'exit').then(() => 'it ended'),
    once(late, 'abort').then(() => `not ready within ${readyWithinMs} ms`),
  ])
  const reason = await Promise.race([listening, failed])
  if (reason === undefined) return
  throw new Error(`dockerd: ${reason}\n${lines.slice(-10).join('\n')}`)
}
