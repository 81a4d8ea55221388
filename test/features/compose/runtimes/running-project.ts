/** A drawn project with data, on both sites, and the ways in which Compose can be called for it. */

import { mkdir } from 'node:fs/promises'
import type { Random } from '../../../../simulations/sim/random.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { dataPaths, type Sites } from './comparison.ts'
import type { Keys, PlacedProject } from './draw-projects.ts'

export class RunningProject {
  readonly name: string
  readonly services: Record<string, Keys>
  readonly hosts: Record<string, readonly number[]>
  /** The commands so far, for the report of a failure. */
  readonly log: string[]
  readonly #file: PlacedProject['file']
  readonly #sites: Sites
  readonly #random: Random
  /** The file is in a folder of its own, and only the `.env` says so. */
  readonly #isNested: boolean
  readonly #flags: string

  constructor(
    { name, file, hosts }: PlacedProject,
    { sites, random, log }: { sites: Sites; random: Random; log: string[] },
  ) {
    this.name = name
    this.services = file.services
    this.hosts = hosts
    this.log = log
    this.#file = file
    this.#sites = sites
    this.#random = random
    this.#isNested = random.chance(0.4)
    this.#flags = random.chance(0.25) ? '--compatibility' : ''
    const [named, folder, anonymous] = dataPaths
    for (const [service, keys] of Object.entries(this.services)) {
      // Even with plain Compose, a reboot starts such a container before or after the one whose namespace it shares.
      delete keys.network_mode
      delete keys.command
      keys.restart = 'unless-stopped'
      const volumes = [`${service}:${named}`, `/srv/\${DATA:-lost}/${service}:${folder}`, anonymous]
      if (hosts[service]?.length === 1) keys.volumes = random.sample(volumes, 1 + random.below(3))
    }
  }

  get networks(): string[] {
    return Object.keys(this.#file.networks)
  }

  get description(): string {
    return JSON.stringify({ name: this.name, hosts: this.hosts, ...this.#file })
  }

  async writeFiles(): Promise<void> {
    const { name, services } = this
    const volumes = Object.fromEntries(Object.keys(services).map((each) => [each, {}]))
    const variables = [`DATA=${name}`, ...(this.#isNested ? [`COMPOSE_FILE=${this.#path}`] : [])]
    for (const host of [this.#sites.reference, ...this.#sites.cluster]) {
      await host.write(
        `/root/${name}/${this.#path}`,
        JSON.stringify({ name, ...this.#file, volumes }),
      )
      await host.write(`/root/${name}/.env`, variables.join('\n'))
      await mkdir(host.outerPathOf(`/root/${name}/sub`), { recursive: true })
    }
  }

  /** Returns the services with their dependencies. */
  withDependencies(names: readonly string[]): string[] {
    const all = new Set(names)
    for (const name of all) {
      const { depends_on = [], links = [] } = this.services[name] as Record<string, string[]>
      for (const each of [...depends_on, ...links]) all.add(each.replace(/:.*/, ''))
    }
    return [...all]
  }

  /**
   * Runs a command with plain Compose, and on each host that has one of `services`, or on all if there are none.
   * Rejects if the exit codes differ.
   */
  async runOnBoth(words: string, services: readonly string[] = [], after = ''): Promise<void> {
    const { reference, cluster } = this.#sites
    const call = this.#drawCall(words)
    const copies = (services.length > 0 ? services : Object.keys(this.services))
      .filter((service) => words.startsWith('up') && this.hosts[service]?.length === 2)
      .map((service) => `--scale ${service}=2`)
    const [expected, ...actual] = await Promise.all([
      this.#run(reference, call('docker', [words, ...copies, ...services, after].join(' '))),
      ...cluster.flatMap((host, at) => {
        const own = (services.length > 0 ? services : Object.keys(this.services)).filter(
          (service) => this.hosts[service]?.includes(at),
        )
        const named = services.length > 0 ? own : []
        return own.length > 0
          ? this.#run(host, call('starling', [words, ...named, after].join(' ')))
          : []
      }),
    ])
    const worst = actual.find(({ exitCode }) => exitCode !== 0) ?? actual[0]
    if (worst?.exitCode !== expected?.exitCode)
      throw new Error(
        `exit code ${worst?.exitCode}, but ${expected?.exitCode} with Compose:\n${worst?.stderr}${expected?.stderr}`,
      )
  }

  async runOn(host: DockerHost, words: string): Promise<void> {
    const program = host === this.#sites.reference ? 'docker' : 'starling'
    const { exitCode, stderr } = await this.#run(host, this.#drawCall(words)(program, words))
    if (exitCode !== 0) throw new Error(`exit code ${exitCode}:\n${stderr}`)
  }

  get #path(): string {
    return this.#isNested ? 'deploy/compose.yml' : 'compose.yaml'
  }

  /** The operator insists on a name that misleads only the programs which ask Docker. */
  async #run(host: DockerHost, script: string): ReturnType<DockerHost['tryScript']> {
    this.log.push(`${host.host.name}# ${script}`)
    const result = await host.tryScript(script)
    const isRefused = result.exitCode === 1 && result.stderr.includes('that ask 127.0.0.11')
    return isRefused ? this.#run(host, script.replace(/ (up|create) /, '$&--yes ')) : result
  }

  #drawCall(words: string): (program: string, words: string) => string {
    const { name } = this
    const path = this.#path
    const ways = [
      `cd ${name}; % @`,
      `% -f ${name}/${path} --env-file ${name}/.env @`,
      `cd ${name}; % -f - @ < ${path}`,
      ...(this.#isNested
        ? [`cd ${name}; % @`, `cd ${name}; COMPOSE_ENV_FILES=.env % @`]
        : [
            `cd ${name}/sub; % @`,
            `% --project-directory ${name} @`,
            `COMPOSE_FILE=${name}/${path} % @`,
          ]),
      ...(/^(stop|restart)/.test(words) ? [`% -p ${name} @`] : []),
    ]
    const [way = ''] = this.#random.sample(ways, 1)
    return (program, rest) =>
      way.replace('%', `${program} compose ${this.#flags}`).replace('@', rest)
  }
}
