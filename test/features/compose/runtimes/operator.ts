/** Writes a project's files and runs its commands, as an operator would. */

import assert from 'node:assert/strict'
import type { LabProgramResult } from '../../../../simulations/lab/programs.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'

export const serve = 'trap exit TERM; httpd -f -p 0.0.0.0:80 -h /www & wait'

/** For a container whose network namespace already has a server. */
export const idle = ['sh', '-c', 'trap exit TERM; sleep 9999 & wait']

/** A project's folder on several hosts. Each service gets the image `stand-in`. */
export class ProjectFolder implements AsyncDisposable {
  readonly name: string
  readonly #hosts: readonly DockerHost[]

  constructor(name: string, hosts: readonly DockerHost[]) {
    this.name = name
    this.#hosts = hosts
  }

  async write(
    { services, ...rest }: { services: Record<string, object> } & Record<string, unknown>,
    { path = 'compose.yaml', hosts = this.#hosts } = {},
  ): Promise<this> {
    const complete = Object.entries(services).map(([name, keys]) => [
      name,
      { image: 'stand-in', ...keys },
    ])
    const text = JSON.stringify({ services: Object.fromEntries(complete), ...rest })
    for (const host of hosts) await host.write(`/root/${this.name}/${path}`, text)
    return this
  }

  /** Returns both outputs of `starling compose`. */
  run(host: DockerHost, words: string): Promise<string> {
    return host.sh(`cd ${this.name}; starling compose ${words} 2>&1`)
  }

  try(host: DockerHost, words: string): Promise<LabProgramResult> {
    return host.tryScript(`cd ${this.name}; starling compose ${words}`)
  }

  /** Types `input` into a terminal. Only Debian 12 has `script`. */
  runInTerminal(host: DockerHost, words: string, input = ''): Promise<LabProgramResult> {
    return host.tryScript(
      `cd ${this.name}; echo ${input} | script -qec 'starling compose ${words}' /dev/null`,
    )
  }

  exec(host: DockerHost, service: string, script: string): Promise<string> {
    const ids = `docker ps -q ${this.#filter} -f label=com.docker.compose.service=${service}`
    return host.sh(`docker exec -i $(${ids}) sh -e <<'END'\n${script}\nEND`)
  }

  /** Lists the services that have containers. */
  services(host: DockerHost, flags = ''): Promise<string> {
    return host.sh(
      `docker ps ${flags} ${this.#filter} --format '{{.Label "com.docker.compose.service"}}' | sort | xargs`,
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const script = `docker ps -aq ${this.#filter} | xargs -r docker rm -fv
      docker network prune -f --filter label=com.docker.compose.project=${this.name}
      starling compose -p ${this.name} forget; ls /var/lib/starling`
    for (const files of await Promise.all(this.#hosts.map((host) => host.sh(script))))
      assert.doesNotMatch(files, new RegExp(`compose-${this.name}\\.`))
  }

  get #filter(): string {
    return `-f label=com.docker.compose.project=${this.name}`
  }
}

export const addressOf = (host: DockerHost, container: string): Promise<string> =>
  host.sh(`docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' ${container}`)
