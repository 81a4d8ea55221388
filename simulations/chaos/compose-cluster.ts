/**
 * Controls a cluster that runs as a Compose project. By default it uses the repository's docker-compose.yml, in which
 * each host is a replica of the same service.
 */

import type { DockerCli } from '../lab/docker.ts'
import { ComposeHost } from './compose-host.ts'

export interface ComposeClusterOptions {
  readonly docker: DockerCli
  readonly project: string
  readonly image: string
  readonly file?: string
}

const composeFile = new URL('../../docker-compose.yml', import.meta.url).pathname

export class ComposeCluster {
  readonly project: string
  readonly #docker: DockerCli
  readonly #image: string
  readonly #file: string

  constructor({ docker, project, image, file = composeFile }: ComposeClusterOptions) {
    this.#docker = docker
    this.#file = file
    this.project = project
    this.#image = image
  }

  /** Runs `docker compose up --scale host=COUNT`. Running hosts are left alone. */
  async scale(count: number): Promise<void> {
    await this.compose('up', '--detach', '--no-build', '--scale', `host=${count}`)
  }

  /** Removes stopped hosts and their state. */
  async removeStopped(): Promise<void> {
    await this.compose('rm', '--force', '-v')
  }

  async down(): Promise<void> {
    await this.compose('down', '-v', '--remove-orphans', '--timeout', '5')
  }

  compose(...args: readonly string[]): Promise<string> {
    const project = { file: this.#file, project: this.project }
    return this.#docker.compose(project, args, { STARLING_IMAGE: this.#image })
  }

  /** Returns a service's containers in numerical order, including stopped ones. */
  async hosts(service = 'host'): Promise<ComposeHost[]> {
    const filters = [
      ...this.#projectFilter(),
      '--filter',
      `label=com.docker.compose.service=${service}`,
    ]
    const format = '{{.ID}} {{.Label "com.docker.compose.container-number"}}'
    const shown = await this.#docker.run('ps', '--all', ...filters, '--format', format)
    return nonEmptyLines(shown)
      .map((line) => line.split(' ') as [string, string])
      .sort(([, a], [, b]) => Number(a) - Number(b))
      .map(([id, number]) => new ComposeHost(this.#docker, id, `${service} ${number}`))
  }

  /** Removes a container and its state, like `docker rm -f -v`. */
  async remove(host: ComposeHost): Promise<void> {
    await this.#docker.run('rm', '--force', '--volumes', host.id)
  }

  /** Returns the subnets of the Docker network that connects the hosts. */
  async subnets(): Promise<string[]> {
    const format = '{{range .IPAM.Config}}{{println .Subnet}}{{end}}'
    const networks = await this.#list('network')
    const shown = await this.#docker.run('network', 'inspect', ...networks, '--format', format)
    return shown.split('\n').filter(Boolean)
  }

  /** Lists the containers, networks and volumes that remain of this cluster's Docker Compose project. */
  async listLeftovers(): Promise<string[]> {
    const containers = await this.#docker.run('ps', '--all', '--quiet', ...this.#projectFilter())
    return [
      ...nonEmptyLines(containers),
      ...(await this.#list('network')),
      ...(await this.#list('volume')),
    ]
  }

  async #list(kind: 'network' | 'volume'): Promise<string[]> {
    return nonEmptyLines(await this.#docker.run(kind, 'ls', '--quiet', ...this.#projectFilter()))
  }

  #projectFilter(): string[] {
    return ['--filter', `label=com.docker.compose.project=${this.project}`]
  }
}

/** Returns the host at the zero-based `index`. Rejects if there is no such host. */
export async function hostByIndex(cluster: ComposeCluster, index: number): Promise<ComposeHost> {
  const host = (await cluster.hosts())[index]
  if (host) return host
  throw new Error(`${cluster.project} has no host number ${index + 1}`)
}

/**
 * Lists all of the daemon's volumes. They cannot be filtered by project, because Compose does not label anonymous
 * volumes.
 */
export async function listDockerVolumes(docker: DockerCli): Promise<string[]> {
  return nonEmptyLines(await docker.run('volume', 'ls', '--quiet'))
}

const nonEmptyLines = (text: string): string[] => text.split('\n').filter(Boolean)
