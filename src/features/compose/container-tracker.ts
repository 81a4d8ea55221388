/** Keeps Docker's listing of this host's Compose containers up to date. */

import type { Clock } from '../../ports/clock.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import type { DockerClient, DockerEvent } from '../docker/docker-client.ts'
import type { DockerObserver } from '../docker/docker-event-watcher.ts'
import { composeLabelKey } from '../docker/workload.ts'
import { labelReadersFor } from './core/list.ts'
import type { ComposeContainer, ContainerState } from './core/local-services.ts'
import {
  composeLabelOf,
  dataMountsOf,
  type ListedContainer,
  listContainers,
  listedDeclarationOf,
} from './list-containers.ts'
import type { FileOwner } from './mounted-files.ts'

export interface ContainerTrackerDeps {
  readonly clock: Clock
  onChange(): void
  onRemoved(container: ListedContainer): void
}

/** The phase of a container's latest run, according to Docker's events. The listing lags, and does not show signals. */
type Phase = 'starting' | 'signalled' | 'exited' | 'killed' | 'removed'

/** Unlike the project's label, Compose does not write this one into images. */
const composeMarker = composeLabelKey('config-hash')
const collectEventsMs = 100
const retryMs = 2_000

export class ContainerTracker implements DockerObserver {
  /** Undefined while Docker does not answer. */
  engine: DockerClient | undefined
  /** Docker's latest listing. */
  listed: readonly ListedContainer[] = []
  #info: Promise<{ remappedRoot: FileOwner | undefined } | undefined> | undefined
  readonly #deps: ContainerTrackerDeps
  readonly #phases = new Map<string, Phase>()
  #cancelTimer: (() => void) | undefined
  #listing: Promise<void> = Promise.resolve()

  constructor(deps: ContainerTrackerDeps) {
    this.#deps = deps
  }

  get containers(): ComposeContainer[] | undefined {
    return (
      this.engine &&
      this.listed.flatMap((each) => {
        const phase = this.#phases.get(each.Id)
        return phase === 'removed' ? [] : describe(each, phase)
      })
    )
  }

  /** Resolves once `containers` reflects all events so far. */
  settle(): Promise<void> {
    if (this.#cancelTimer) {
      this.#stopTimer()
      this.#listing = this.#list().catch(() => this.#listIn(retryMs))
    }
    return this.#listing
  }

  async handleConnected(engine: DockerClient): Promise<void> {
    this.listed = await listContainers(engine, { label: [composeMarker] })
    this.#phases.clear()
    this.engine = engine
    this.#info = undefined
    this.#deps.onChange()
  }

  async remappedRoot(): Promise<FileOwner | undefined> {
    this.#info ??= this.engine?.info().catch(() => (this.#info = undefined))
    return (await this.#info)?.remappedRoot
  }

  handleDisconnected(): void {
    this.engine = undefined
    this.#stopTimer()
    // The next dockerd would answer that request only after it has started its containers.
    this.#listing = Promise.resolve()
    this.#deps.onChange()
  }

  /** Asks nothing once a signal has ended a container, because that would restart a dockerd that is shutting down. */
  async handleEvent(event: DockerEvent): Promise<void> {
    if (event.type === 'networks' || event.type === 'disconnected') return
    const { id, type } = event
    const listed = this.listed.find(({ Id }) => Id === id)
    const isNew = type === 'created' && event.labels.has(composeMarker)
    if (!isNew && !listed && !this.#phases.has(id)) return
    const phase = phaseAfter(type, this.#phases.get(id))
    if (phase) this.#phases.set(id, phase)
    if (phase === 'removed' && listed) this.#deps.onRemoved(listed)
    if (phase === 'killed' || phase === 'removed') this.#deps.onChange()
    else if (type !== 'signalled') this.#listIn(collectEventsMs)
  }

  readonly #list = coalesceRuns(async () => {
    if (!this.engine) return
    const removed = [...this.#phases].filter(([, phase]) => phase === 'removed')
    this.listed = await listContainers(this.engine, { label: [composeMarker] })
    for (const [id] of removed) this.#phases.delete(id)
    // Docker 20.10 reports an exit before its listing has it.
    if (
      this.listed.some(({ Id, State }) => State === 'running' && this.#phases.get(Id) === 'exited')
    )
      this.#listIn(collectEventsMs)
    this.#deps.onChange()
  })

  #listIn(delayMs: number): void {
    const { clock } = this.#deps
    if (this.engine)
      this.#cancelTimer ??= clock.schedule(clock.now() + delayMs, () => void this.settle())
  }

  #stopTimer(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = undefined
  }
}

function phaseAfter(event: DockerEvent['type'], before: Phase | undefined): Phase | undefined {
  if (event === 'created' || event === 'container') return 'starting'
  if (event === 'stopped') return before === 'signalled' ? 'killed' : 'exited'
  if (event === 'signalled') return before === 'killed' ? before : 'signalled'
  return event === 'removed' ? 'removed' : before
}

const describe = (listed: ListedContainer, phase: Phase | undefined): ComposeContainer => ({
  id: listed.Id,
  project: composeLabelOf(listed, 'project') ?? '',
  service: composeLabelOf(listed, 'service') ?? '',
  isOneOff: composeLabelOf(listed, 'oneoff') === 'True',
  declaration: listedDeclarationOf(listed),
  state: stateOf(listed, phase),
  hasData: dataMountsOf(listed).length > 0,
  labelReaders: labelReadersFor(listed.Labels),
})

/** Reads a status such as `Up 5 seconds (healthy)` or `Exited (0) 2 days ago`. */
export function stateOf({ State, Status }: ListedContainer, phase?: Phase): ContainerState {
  const [, detail] = /\((.*)\)/.exec(Status) ?? []
  if (phase === 'killed') return 'stopped'
  if (State === 'restarting') return State
  // The exit code of an earlier run, or of one that a signal has ended, does not say whether the work is done.
  if (State === 'exited' && (phase ?? 'exited') === 'exited')
    return detail === '0' ? 'completed' : 'failed'
  if (State !== 'running') return 'stopped'
  if (detail === 'healthy' || detail === 'unhealthy') return detail
  return detail ? 'starting' : 'running'
}
