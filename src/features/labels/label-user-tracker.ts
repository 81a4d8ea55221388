/** Follows which of Docker's running containers read the shared labels, or have selected ones. */

import type { Label } from '../../core/addresses/workload.ts'
import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import {
  type DockerClient,
  type DockerEvent,
  isDockerErrorResponse,
} from '../docker/docker-client.ts'
import type { DockerObserver } from '../docker/docker-event-watcher.ts'
import type { DockerContainer } from './core/readers.ts'
import { constrainedKeysIn } from './core/traefik-constraints.ts'
import { socketName } from './socket.ts'
import { readTraefikSettings } from './traefik-settings.ts'

export interface LabelUserTrackerDeps {
  /** The directory of the socket. */
  readonly directory: string
  selects(label: Label): boolean
  onChange(containers: readonly DockerContainer[]): void
}

export class LabelUserTracker implements DockerObserver {
  readonly #deps: LabelUserTrackerDeps
  #containers = new Map<string, DockerContainer>()
  /** The latest request about each container. An answer counts only while its request is here. */
  readonly #requests = new Map<string, Promise<unknown>>()
  #engine: DockerClient | undefined

  constructor(deps: LabelUserTrackerDeps) {
    this.#deps = deps
  }

  /** Resolves once the containers that have started so far are described. */
  settle(): Promise<unknown> {
    return Promise.allSettled(this.#requests.values())
  }

  async handleConnected(engine: DockerClient): Promise<void> {
    const listed = await engine.call('GET', '/containers/json')
    const users = new Map<string, DockerContainer>()
    for (const each of Array.isArray(listed) ? listed : []) {
      const user = this.#describe({ ...each, Name: each.Names?.at(-1) })
      const described = user?.mount ? await this.#inspect(engine, each.Id) : user
      if (described) users.set(each.Id, described)
    }
    this.#engine = engine
    this.#containers = users
    this.#deps.onChange([...users.values()])
  }

  /** With live-restore, a proxy outlives dockerd. */
  handleDisconnected(): void {
    this.#requests.clear()
    for (const [id, { constrainedKeys }] of this.#containers)
      if (!constrainedKeys) this.#set(id, undefined)
  }

  /** Asks nothing about a container that ends, because that would restart a dockerd that is shutting down. */
  async handleEvent(event: DockerEvent): Promise<void> {
    if (event.type === 'stopped' || event.type === 'removed') {
      this.#requests.delete(event.id)
      return this.#set(event.id, undefined)
    }
    if (event.type !== 'container' || !this.#engine) return
    const { id } = event
    const request: Promise<void> = this.#inspect(this.#engine, id).then((user) => {
      if (this.#requests.get(id) !== request) return
      this.#requests.delete(id)
      this.#set(id, user)
    })
    this.#requests.set(id, request)
    await request
  }

  async #inspect(engine: DockerClient, id: string): Promise<DockerContainer | undefined> {
    // An error about one container must not end the watcher's connection.
    const details = objectOrEmpty(
      await engine.call('GET', `/containers/${id}/json`).catch((thrown) => {
        if (!isDockerErrorResponse(thrown)) throw thrown
      }),
    )
    if (!objectOrEmpty(details.State).Running) return undefined
    const user = this.#describe({ ...details, ...objectOrEmpty(details.Config) })
    if (!user?.mount) return user
    const keys = constrainedKeysIn(await readTraefikSettings(engine, details))
    const isTraefik = /traefik/i.test([user.name, user.image, details.Path].join(' '))
    return keys || isTraefik ? { ...user, constrainedKeys: keys ?? 'unknown' } : user
  }

  #set(id: string, user: DockerContainer | undefined): void {
    if (user) this.#containers.set(id, user)
    else if (!this.#containers.delete(id)) return
    this.#deps.onChange([...this.#containers.values()])
  }

  #describe(container: Readonly<Record<string, unknown>>): DockerContainer | undefined {
    const { directory, selects } = this.#deps
    const { Name, Image, Labels, Mounts, HostConfig, NetworkSettings, ProcessLabel } = container
    const sources = (Array.isArray(Mounts) ? Mounts : []).map(({ Source }) =>
      String(Source).replace(/^\/var\/run\//, '/run/'),
    )
    const mountsSocket = sources.includes(`${directory}/${socketName}`)
    const mount = sources.includes(directory) ? 'directory' : mountsSocket ? 'socket' : undefined
    const labels = Object.entries(objectOrEmpty(Labels))
      .map(([key, value]): Label => [key, String(value)])
      .filter(selects)
    if (!mount && labels.length === 0) return undefined
    const [mode] = String(objectOrEmpty(HostConfig).NetworkMode).split(':')
    return {
      name: String(Name).replace(/.*\//, ''),
      image: String(Image),
      labels,
      mount,
      isConfined: /:container_t:/.test(`${ProcessLabel}`) && !objectOrEmpty(HostConfig).Privileged,
      network: mode === 'host' || mode === 'container' ? mode : 'own',
      addresses: Object.values(objectOrEmpty(objectOrEmpty(NetworkSettings).Networks))
        .map(objectOrEmpty)
        .flatMap(({ IPAddress, GlobalIPv6Address }) => [IPAddress, GlobalIPv6Address].map(String)),
    }
  }
}
