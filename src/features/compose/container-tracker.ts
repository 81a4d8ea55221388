/** Follows the containers that Compose has created on this host, including the stopped ones. */

import { networksLabelKey, parseDeclaration } from '../../core/addresses/declared-networks.ts'
import {
  type DockerClient,
  type DockerEvent,
  type DockerLabels,
  isDockerErrorResponse,
} from '../docker/docker-client.ts'
import type { DockerObserver } from '../docker/docker-event-watcher.ts'
import { composeLabelKey } from '../docker/workload.ts'
import { type ComposeContainer, type ContainerState, isRunning } from './core/local-services.ts'
import { type ListedContainer, listContainers } from './list-containers.ts'

/** Unlike the project's label, Compose does not write this one into images. */
const composeMarker = composeLabelKey('config-hash')

export class ContainerTracker implements DockerObserver {
  /** Undefined while Docker does not answer. */
  engine: DockerClient | undefined
  readonly #onChange: () => void
  #byId = new Map<string, ComposeContainer>()
  /** The containers that got a signal. Their exit code does not say whether they have finished their work. */
  readonly #signalled = new Set<string>()
  /** The latest request for each container. Its answer is outdated if the container has exited since. */
  readonly #requests = new Map<string, Promise<unknown>>()

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  get containers(): ComposeContainer[] | undefined {
    return this.engine && [...this.#byId.values()]
  }

  async handleConnected(engine: DockerClient): Promise<void> {
    const listed = await listContainers(engine, { label: [composeMarker] })
    this.#byId = new Map(
      listed.map((each) => [
        each.Id,
        describe(each.Id, new Map(Object.entries(each.Labels ?? {})), stateOf(each)),
      ]),
    )
    this.#signalled.clear()
    this.engine = engine
    this.#onChange()
  }

  handleDisconnected(): void {
    this.engine = undefined
    this.#onChange()
  }

  /** Asks nothing after an exit, because a request would restart a dockerd that is shutting down. */
  async handleEvent(event: DockerEvent): Promise<void> {
    if (event.type === 'networks') return
    const { id } = event
    const known = this.#byId.get(id)
    if (!known && event.type === 'created' && event.labels.has(composeMarker))
      return this.#store(describe(id, event.labels, 'stopped'))
    if (!known) return
    if (event.type === 'signalled') this.#signalled.add(id)
    if (event.type === 'container' || (event.type === 'state' && !event.state.health))
      return this.#read(known)
    if (event.type === 'state' && (isRunning(known) || this.#requests.delete(id)))
      this.#store({ ...known, state: event.state.health === 'healthy' ? 'healthy' : 'unhealthy' })
    if (event.type === 'stopped')
      this.#store({
        ...known,
        state: this.#signalled.delete(id) ? 'stopped' : stateAfterExit(event.exitCode),
      })
    if (event.type === 'removed') {
      for (const all of [this.#byId, this.#signalled, this.#requests]) all.delete(id)
      this.#onChange()
    }
  }

  async #read(container: ComposeContainer): Promise<void> {
    if (!this.engine) return
    // The exit code of the last run must not satisfy a dependency any longer.
    if (!isRunning(container)) this.#store({ ...container, state: 'stopped' })
    const request = listContainers(this.engine, { id: [container.id] })
    this.#requests.set(container.id, request)
    // One container that Docker cannot list must not cost the connection. Its next event asks again.
    const [listed] = await request.catch((thrown) => {
      if (isDockerErrorResponse(thrown)) return []
      throw thrown
    })
    if (!listed || this.#requests.get(container.id) !== request) return
    // Docker reports the network's connection before the start, and still lists the last run then.
    this.#store({ ...container, state: listed.State === 'running' ? stateOf(listed) : 'stopped' })
  }

  #store(container: ComposeContainer): void {
    this.#requests.delete(container.id)
    this.#byId.set(container.id, container)
    this.#onChange()
  }
}

function describe(id: string, labels: DockerLabels, state: ContainerState): ComposeContainer {
  const [project = '', service = '', oneOff] = ['project', 'service', 'oneoff'].map((key) =>
    labels.get(composeLabelKey(key)),
  )
  const declaration = parseDeclaration(labels.get(networksLabelKey) ?? '')
  return { id, project, service, state, declaration, isOneOff: oneOff === 'True' }
}

/** Reads a status such as `Up 5 seconds (healthy)` or `Exited (0) 2 days ago`. */
function stateOf({ State, Status }: ListedContainer): ContainerState {
  const [, detail] = /\((.*)\)/.exec(Status) ?? []
  if (State === 'exited') return stateAfterExit(Number(detail))
  if (State !== 'running') return 'stopped'
  if (detail === 'healthy' || detail === 'unhealthy') return detail
  return detail ? 'starting' : 'running'
}

const stateAfterExit = (code: number): ContainerState => (code === 0 ? 'completed' : 'failed')
