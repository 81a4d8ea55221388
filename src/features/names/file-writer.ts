/** Keeps the resolver's files equal to what the agent knows. Until it knows, the files of its last run stay. */

import { declarationOf } from '../../core/addresses/declared-networks.ts'
import { type ContainerLeases, isPlaceholderLease } from '../../core/addresses/lease.ts'
import type { Address } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { NodeId } from '../../core/records/record.ts'
import { memoized } from '../../core/step/memoized.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DockerContainersView, ServiceDnsEntry } from '../offers.ts'
import {
  fileNames,
  hostFilePrefix,
  idleWord,
  type LeasedContainer,
  marks,
  type SelfFile,
} from './core/files.ts'
import type { NameSources } from './core/names.ts'

export interface FileStore {
  list(): readonly string[]
  /** Replaces a file whole, unless it has this text. An empty text removes it. */
  write(file: string, text: string): void
}

export interface FileWriterDeps {
  readonly clock: Clock
  readonly view: Pick<AgentView, 'self' | 'services' | 'declaredNetworks'>
  readonly names: NameSources
  readonly docker: DockerContainersView | undefined
  readonly store: FileStore
  readonly allowFrom: readonly Prefix[]
  settings(): Pick<SelfFile, 'resolver' | 'upstream' | 'searchDomains' | 'pools'>
  /** Called with the error of each attempt, or with undefined. */
  report(thrown: unknown): void
}

/** After this long, the stored lists of other hosts must do. */
const joinMsMax = 3_000
/** Changes that follow each other closely share a write, and no run takes much longer than this. */
const pauseMs = 5

export class FileWriter {
  readonly #deps: FileWriterDeps
  readonly #joinEndsAt: Millis
  readonly #isRestart: boolean
  readonly #changed = new Set<NodeId | 'everyone'>(['everyone'])
  /** For each host's file, the fingerprint of what it was made from. */
  readonly #fingerprints = new Map<NodeId, string | undefined>()
  #written: {
    isJoining?: boolean
    docker?: unknown
    services?: number | undefined
    superseded?: readonly NodeId[]
  } = {}
  #nextRunAt = 0
  #cancelRun: (() => void) | undefined
  #isClosed = false

  constructor(deps: FileWriterDeps) {
    this.#deps = deps
    this.#joinEndsAt = deps.clock.now() + joinMsMax
    const files = deps.store.list()
    this.#isRestart = files.includes(fileNames.self)
    for (const file of files.filter((each) => each.startsWith(hostFilePrefix)))
      this.#fingerprints.set(file.slice(hostFilePrefix.length) as NodeId, undefined)
  }

  readonly update = (node: NodeId | 'everyone' = this.#deps.view.self): void => {
    const { clock } = this.#deps
    this.#changed.add(node)
    if (this.#cancelRun || this.#isClosed) return
    if (clock.now() >= this.#nextRunAt) this.#run()
    else this.#cancelRun = clock.schedule(this.#nextRunAt, this.#run)
  }

  /** Call this if the files have gone. */
  rewriteAll(): void {
    this.#fingerprints.clear()
    this.#written = {}
    this.#changed.add(this.#deps.view.self)
    this.update('everyone')
  }

  /** Ends the holds, for which no agent would be left. */
  close(): void {
    this.#cancelRun?.()
    this.#isClosed = true
    this.#changed.add(this.#deps.view.self)
    this.#run()
  }

  readonly #run = (): void => {
    const { clock, names, report } = this.#deps
    this.#cancelRun = undefined
    const isJoining = !names.isInSync && clock.now() < this.#joinEndsAt
    const keepsOthers = isJoining && this.#isRestart
    try {
      if (!keepsOthers) this.#writeOthers()
      this.#writeOwn(!this.#isRestart && !this.#isClosed && (isJoining || this.#isCatchingUp))
      report(undefined)
    } catch (thrown) {
      report(thrown)
      this.#changed.add('everyone')
      return
    }
    this.#nextRunAt = clock.now() + pauseMs
    if (this.#changed.size > 0 && !keepsOthers && !this.#isClosed)
      this.#cancelRun = clock.schedule(this.#nextRunAt, this.#run)
  }

  #writeOthers(): void {
    const { clock, names, view, store } = this.#deps
    const superseded = view.declaredNetworks?.nodesWithSupersededCopies ?? []
    const everyone = this.#changed.delete('everyone')
      ? [...names.nodes, ...this.#fingerprints.keys()]
      : []
    for (const node of [...everyone, ...superseded, ...(this.#written.superseded ?? [])])
      this.#changed.add(node)
    this.#written.superseded = superseded
    const until = clock.now() + pauseMs
    for (const node of this.#changed) {
      if (node === view.self || node === 'everyone') continue
      if (clock.now() > until) break
      this.#writeHost(node)
      this.#changed.delete(node)
    }
    const { revision = 0 } = view.services ?? {}
    if (revision === this.#written.services) return
    const entries = view.services ? view.services.dnsEntries() : []
    if (!entries) return
    store.write(fileNames.services, entries.map(formatService).join(''))
    this.#written.services = revision
  }

  #writeHost(node: NodeId): void {
    const { names, store } = this.#deps
    const fingerprint = names.fingerprintOf(node)
    if (fingerprint !== undefined && fingerprint === this.#fingerprints.get(node)) return
    const text = names.fileOf(node)
    store.write(hostFilePrefix + node, text)
    if (text) this.#fingerprints.set(node, fingerprint)
    else this.#fingerprints.delete(node)
  }

  /** `self.json` comes last, because it releases the queries that wait for the others. */
  #writeOwn(isJoining: boolean): void {
    const { names, view, docker, store, allowFrom, settings } = this.#deps
    const isDue = this.#changed.delete(view.self) || isJoining !== this.#written.isJoining
    const admitted = isDue && names.localAskers
    if (!admitted) return
    const described = docker ? docker.containers : []
    if (described && described !== this.#written.docker)
      store.write(fileNames.docker, described.length > 0 ? `${JSON.stringify(described)}\n` : '')
    this.#written.docker = described
    this.#writeHost(view.self)
    const pending = new Set(this.#isClosed ? [] : docker?.pendingAddresses)
    const containers = names.containers.flatMap((leases): LeasedContainer[] => {
      const container = describeContainer(leases)
      if (!leases.some(({ address }) => pending.has(address.text)))
        return container.project || container.domain || container.dockerAliases ? [container] : []
      const kind = view.declaredNetworks?.expectedKindOf(leases[0]) ?? 'plain'
      return [{ ...container, holds: container.declaration || kind !== 'plain' ? 'all' : 'names' }]
    })
    const self: SelfFile = {
      ...settings(),
      admitted: { ...admitted, outside: allowFrom.map(({ text }) => text) },
      isJoining,
      isDockerPending: !this.#isClosed && (docker?.isPending ?? false),
      projectNames: view.declaredNetworks?.projectNames ?? [],
      containers,
    }
    store.write(fileNames.self, `${JSON.stringify(self)}\n`)
    this.#written.isJoining = isJoining
  }

  /** After a boot, the first files of a large cluster take many runs. */
  get #isCatchingUp(): boolean {
    const { clock, view } = this.#deps
    const hasBacklog = this.#changed.size > Number(this.#changed.has(view.self))
    const isBehind = hasBacklog || this.#written.services === undefined
    return isBehind && this.#written.isJoining !== false && clock.now() < this.#joinEndsAt
  }
}

const describeContainer = memoized((leases: ContainerLeases): LeasedContainer => {
  const [{ attachment, naming, workload }] = leases
  const declaration = workload && declarationOf(workload)
  const suffix = `.${naming?.project}`
  const aliases = (naming?.names ?? []).flatMap((name) =>
    name.endsWith(suffix) ? name.slice(0, -suffix.length) : [],
  )
  const isOfDocker = attachment.door === 'docker' || isPlaceholderLease(leases[0])
  return {
    addresses: leases.map(({ address }) => address.text),
    project: declaration && workload?.project,
    domain: naming?.project || undefined,
    declaration: declaration && { ...declaration, maskedNames: undefined },
    dockerAliases: isOfDocker ? aliases : undefined,
  }
})

function formatService({ name, addresses, yieldsExcept }: ServiceDnsEntry): string {
  const textsOf = (all: readonly Address[]) => all.map(({ text }) => text)
  const backends = textsOf(yieldsExcept ?? []).map((text) => marks.backend + text)
  const words = [textsOf(addresses).join(), name, ...(yieldsExcept ? [idleWord, ...backends] : [])]
  return name ? `${words.join(' ')}\n` : ''
}
