/** Keeps the resolver's files equal to what the agent knows. Until it knows, the files of its last run stay. */

import { declarationOf } from '../../core/addresses/declared-networks.ts'
import { type ContainerLeases, isPlaceholderLease } from '../../core/addresses/lease.ts'
import type { NodeId } from '../../core/records/record.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import { memoized } from '../../core/step/memoized.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DockerContainersView } from '../offers.ts'
import { formatServiceLine, type LeasedContainer, type SelfFile } from './core/files.ts'
import type { NameSources } from './core/names.ts'

export interface FileWriterDeps {
  readonly clock: Clock
  readonly view: Pick<AgentView, 'self' | 'services' | 'declaredNetworks'>
  readonly names: NameSources
  readonly docker: DockerContainersView | undefined
  /** The files of the agent's last run. */
  readonly present: readonly string[]
  /** Replaces a file whole. An empty text removes it. */
  write(file: string, text: string): void
  /** Undefined until the agent has read them. */
  settings(): Pick<SelfFile, 'resolver' | 'upstream' | 'searchDomains'> | undefined
  /** Called with the error of each attempt, or with undefined. */
  report(thrown: unknown): void
}

/** After this long, the stored lists of other hosts must do. */
const joinMsMax = 3_000
/** Changes that follow each other closely share a write, and no run takes much longer than this. */
const pauseMs = 5

export class FileWriter {
  readonly #deps: FileWriterDeps
  readonly #joinEndsAt: number
  readonly #changed = new Set<NodeId | 'everyone'>(['everyone'])
  /** For each host's file, the fingerprint of what it was made from. */
  readonly #fingerprints = new Map<NodeId, string | undefined>()
  readonly #written: { docker?: unknown; services?: number; self?: SelfFile } = {}
  /** True after a boot, until the first files are complete. */
  #isJoining: boolean
  #nextRunAt = 0
  #cancelRun: (() => void) | undefined
  #isClosed = false

  constructor(deps: FileWriterDeps) {
    this.#deps = deps
    this.#joinEndsAt = deps.clock.now() + joinMsMax
    this.#isJoining = !deps.present.includes('self.json')
    for (const [, node] of deps.present.map((file) => file.split('host-')))
      if (node) this.#fingerprints.set(node as NodeId, undefined)
  }

  readonly update = (node: NodeId | 'everyone' = this.#deps.view.self): void => {
    this.#changed.add(node)
    if (this.#cancelRun || this.#isClosed) return
    if (this.#deps.clock.now() >= this.#nextRunAt) this.#run()
    else this.#cancelRun = this.#deps.clock.schedule(this.#nextRunAt, this.#run)
  }

  /** Ends the holds, for which no agent would be left. */
  close(): void {
    this.#cancelRun?.()
    this.#isClosed = true
    this.#changed.add(this.#deps.view.self)
    this.#run()
  }

  readonly #run = (): void => {
    const { clock, names, view, report } = this.#deps
    const isOverdue = clock.now() >= this.#joinEndsAt
    const writesOthers = names.isInSync || isOverdue || this.#isJoining
    const isOwnDue = this.#changed.delete(view.self) || this.#isJoining
    this.#cancelRun = undefined
    try {
      const isComplete = writesOthers && this.#writeOthers() && names.isInSync
      if (isComplete || isOverdue || this.#isClosed) this.#isJoining = false
      if (isOwnDue) this.#writeOwn()
      report(undefined)
    } catch (thrown) {
      return report(thrown)
    }
    this.#nextRunAt = clock.now() + pauseMs
    if (writesOthers && this.#changed.size > 0 && !this.#isClosed)
      this.#cancelRun = clock.schedule(clock.now() + 1, this.#run)
  }

  /** Returns true if nothing is left to write. */
  #writeOthers(): boolean {
    const { clock, names, view, write } = this.#deps
    const { revision = 0, dnsEntries } = view.services ?? {}
    const services = revision !== this.#written.services && (dnsEntries ? dnsEntries() : [])
    if (services) write('services', services.map(formatServiceLine).join(''))
    if (services) this.#written.services = revision
    if (this.#changed.delete('everyone'))
      for (const node of [...names.nodes, ...this.#fingerprints.keys()]) this.#changed.add(node)
    const until = clock.now() + pauseMs
    for (const node of this.#changed) {
      if (clock.now() > until) return false
      this.#writeHost(node as NodeId)
      this.#changed.delete(node)
    }
    return services !== undefined
  }

  #writeHost(node: NodeId): void {
    const fingerprint = this.#deps.names.fingerprintOf(node)
    if (fingerprint !== undefined && fingerprint === this.#fingerprints.get(node)) return
    const text = this.#deps.names.fileOf(node)
    this.#deps.write(`host-${node}`, text)
    if (text) this.#fingerprints.set(node, fingerprint)
    else this.#fingerprints.delete(node)
  }

  /** `self.json` comes last, because it releases the queries that wait for the others. */
  #writeOwn(): void {
    const { names, view, docker, write } = this.#deps
    const settings = this.#deps.settings()
    const coreSettings = names.settings
    if (!settings || !coreSettings) return
    const described = docker ? docker.containers : []
    if (described && described !== this.#written.docker)
      write('docker.json', described.length > 0 ? `${JSON.stringify(described)}\n` : '')
    this.#written.docker = described
    this.#writeHost(view.self)
    const pending = new Set(this.#isClosed ? [] : docker?.pendingAddresses)
    const containers = names.containers.flatMap((leases): LeasedContainer | [] => {
      const container = describeContainer(leases)
      // A container that is not listed would have to wait for Docker, as a possible newcomer.
      const isListed =
        docker || container.declaration || container.domain || container.dockerAliases
      if (!leases.some(({ address }) => pending.has(address.text))) return isListed ? container : []
      const kind = view.declaredNetworks?.expectedKindOf(leases[0]) ?? 'plain'
      return { ...container, holds: container.declaration || kind !== 'plain' ? 'all' : 'names' }
    })
    const self: SelfFile = {
      ...settings,
      ...coreSettings,
      isJoining: this.#isJoining,
      isDockerPending: !this.#isClosed && (docker?.isPending ?? false),
      projectNames: view.declaredNetworks?.projectNames ?? [],
      containers,
    }
    // Most steps of the agent change nothing here, and comparing is much faster than printing a full host.
    if (!isDeepEqual(self, this.#written.self)) write('self.json', `${JSON.stringify(self)}\n`)
    this.#written.self = self
  }
}

const describeContainer = memoized((leases: ContainerLeases): LeasedContainer => {
  const [{ attachment, naming, workload }] = leases
  const declaration = workload && declarationOf(workload)
  const suffix = `.${naming?.project}`
  const inProject = naming?.names.filter((name) => name.endsWith(suffix)) ?? []
  const isOfDocker = attachment.door === 'docker' || isPlaceholderLease(leases[0])
  return {
    addresses: leases.map(({ address }) => address.text),
    project: declaration && workload?.project,
    domain: naming?.project || undefined,
    declaration: declaration && { ...declaration, maskedNames: undefined },
    dockerAliases: isOfDocker ? inProject.map((name) => name.slice(0, -suffix.length)) : undefined,
  }
})
