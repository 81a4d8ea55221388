/** Follows which of Docker's running containers mount the socket of the shared labels. */

import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { type DockerClient, type DockerEvent, ignoreNotFound } from '../docker/docker-client.ts'
import type { DockerObserver } from '../docker/docker-event-watcher.ts'
import type { LocalReader } from './core/readers.ts'
import { socketName } from './socket.ts'

export class ReaderTracker implements DockerObserver {
  readonly #directory: string
  readonly #onChange: (readers: readonly LocalReader[]) => void
  readonly #readers = new Map<string, LocalReader>()
  /** The latest request about each container. An answer counts only while its request is here. */
  readonly #requests = new Map<string, Promise<unknown>>()
  #engine: DockerClient | undefined

  constructor(directory: string, onChange: (readers: readonly LocalReader[]) => void) {
    this.#directory = directory
    this.#onChange = onChange
  }

  async handleConnected(engine: DockerClient): Promise<void> {
    const listed = await engine.call('GET', '/containers/json')
    this.#engine = engine
    this.#readers.clear()
    for (const each of Array.isArray(listed) ? listed : []) {
      const reader = this.#describe({ ...each, name: each.Names?.at(-1), image: each.Image })
      if (reader) this.#readers.set(each.Id, reader)
    }
    this.#onChange([...this.#readers.values()])
  }

  handleDisconnected(): void {
    this.#requests.clear()
    for (const id of this.#readers.keys()) this.#set(id, undefined)
  }

  /** Asks nothing about a container that ends, because that would restart a dockerd that is shutting down. */
  async handleEvent(event: DockerEvent): Promise<void> {
    if (event.type === 'stopped' || event.type === 'removed') {
      this.#requests.delete(event.id)
      return this.#set(event.id, undefined)
    }
    if (event.type !== 'container' || !this.#engine) return
    const { id } = event
    const request = ignoreNotFound(this.#engine.call('GET', `/containers/${id}/json`))
    this.#requests.set(id, request)
    const answer = objectOrEmpty(await request)
    if (this.#requests.get(id) !== request) return
    this.#requests.delete(id)
    const container = { ...answer, name: answer.Name, image: objectOrEmpty(answer.Config).Image }
    this.#set(id, objectOrEmpty(answer.State).Running ? this.#describe(container) : undefined)
  }

  #set(id: string, reader: LocalReader | undefined): void {
    if (reader) this.#readers.set(id, reader)
    else if (!this.#readers.delete(id)) return
    this.#onChange([...this.#readers.values()])
  }

  #describe(container: Readonly<Record<string, unknown>>): LocalReader | undefined {
    const { name, image, Mounts, HostConfig, NetworkSettings } = container
    const sources = (Array.isArray(Mounts) ? Mounts : []).map(({ Source }) =>
      String(Source).replace(/^\/var\/run\//, '/run/'),
    )
    const hasDirectory = sources.includes(this.#directory)
    if (!hasDirectory && !sources.includes(`${this.#directory}/${socketName}`)) return undefined
    const [mode] = String(objectOrEmpty(HostConfig).NetworkMode).split(':')
    return {
      name: String(name).replace(/.*\//, ''),
      image: String(image),
      mount: hasDirectory ? 'directory' : 'socket',
      network: mode === 'host' || mode === 'container' ? mode : 'own',
      addresses: Object.values(objectOrEmpty(objectOrEmpty(NetworkSettings).Networks))
        .map(objectOrEmpty)
        .flatMap(({ IPAddress, GlobalIPv6Address }) => [IPAddress, GlobalIPv6Address].map(String)),
    }
  }
}
