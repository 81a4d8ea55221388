/** Publishes this host's Compose services and members, and answers questions about those of the cluster. */

import { declarationOf, fixedMacOf } from '../../../core/addresses/declared-networks.ts'
import type { ContainerLeases, Lease } from '../../../core/addresses/lease.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import type {
  Base,
  FeatureStateMachine,
  FeatureStateMachineFactory,
} from '../../../core/agent/feature-state-machine.ts'
import { allLinesOfList, type PagedList } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import { isAgentOrHostDown } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import { type ContainerKind, composeListName, type DeclaredNetworksView } from '../../offers.ts'
import { Directory, type Placement } from './directory.ts'
import { formatMemberLines, isServiceLine, labelReaders } from './list.ts'
import {
  type AssignedProject,
  type ComposeContainer,
  expectationFor,
  formatServiceLines,
  isRunning,
  type Reservation,
} from './local-services.ts'
import { namesInDocker } from './names-in-docker.ts'
import {
  type ClusterSources,
  findDetached,
  findDifferingFiles,
  findHiddenNames,
  findSeparateData,
  findUnprotected,
} from './problems.ts'
import { SupersededCopies } from './superseded-copies.ts'

interface LocalState {
  readonly projects: readonly AssignedProject[]
  readonly reservations: readonly Reservation[]
  /** The MAC addresses of the containers that `starling compose` has declared. */
  readonly declaredMacs: ReadonlySet<string>
  /** Undefined while Docker does not answer, as while it starts the containers after a boot. */
  readonly containers: readonly ComposeContainer[] | undefined
  readonly expectedWithoutDocker: ContainerKind
}

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    compose: { readonly type: 'compose-state-read' } & LocalState
  }
}

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    compose: { readonly type: 'members-changed' }
  }
}

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly compose?: ComposeView
  }
}

/** Comparing with the other hosts' lists can wait, and those may change many times a second. */
const compareDelayMs = 1_000

export type ComposeView = Omit<Compose, keyof FeatureStateMachine>

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new Compose(context, base)

class Compose implements FeatureStateMachine, DeclaredNetworksView {
  readonly view: FeatureStateMachine['view'] = { compose: this, declaredNetworks: this }
  readonly #context: AgentContext
  readonly #base: Base
  readonly #list: PublishedContainerList
  readonly #directory: Directory
  readonly #superseded: SupersededCopies
  readonly #compareTimer: Timer
  superseded: DeclaredNetworksView['superseded'] = []
  #local: LocalState = {
    projects: [],
    reservations: [],
    declaredMacs: new Set(),
    containers: undefined,
    expectedWithoutDocker: 'plain',
  }
  #serviceLines: readonly string[]
  #publishedContainers: readonly ContainerLeases[] | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#directory = new Directory(base)
    this.#superseded = new SupersededCopies(this.#directory)
    this.#compareTimer = context.createTimer('compose', () => this.#compareWithOtherHosts())
    base.ipam.setReturnExpectation(({ mac }) => this.#local.declaredMacs.has(mac))
    this.#list = base.lists.openOwnList(composeListName)
    this.#serviceLines = allLinesOfList(this.#list.current).filter(isServiceLine)
    base.lists.subscribe(composeListName, ({ node, after }) => {
      this.#updateList(node, after)
      this.#announceChange()
    })
  }

  expectedKindOf(lease: Pick<Lease, 'mac'>): ContainerKind {
    const { containers, expectedWithoutDocker } = this.#local
    return containers ? expectationFor(this.#startableMembers(lease)) : expectedWithoutDocker
  }

  isSuperseded({ workload: { project, service } = {} }: Lease): boolean {
    const copy = { node: this.#context.config.self, project, service }
    return this.superseded.some((each) => isDeepEqual(each, copy))
  }

  fileDigestsOf(project: string): ReturnType<Directory['fileDigestsOf']> {
    return this.#directory.fileDigestsOf(project)
  }

  /** True once the services of this host and of all others are known. */
  get isComplete(): boolean {
    return this.#base.lists.isInSync && this.#local.containers !== undefined
  }

  get ownList(): PagedList {
    return this.#list.current
  }

  get projectNames(): DeclaredNetworksView['projectNames'] {
    return this.#local.projects.map(({ name, members, file }) => [
      name,
      members.map((each) => each.toLowerCase()).concat(file?.aliases ?? []),
    ])
  }

  /** Returns the members to which a lease without a description may belong. */
  #startableMembers({ mac }: Pick<Lease, 'mac'>): ComposeContainer[] {
    const members = (this.#local.containers ?? []).filter(
      ({ declaration }) => declaration && (fixedMacOf(declaration) ?? mac) === mac,
    )
    if (members.length === 0) return []
    const described = new Set(this.#localMembers().map(({ shortId }) => shortId))
    return members.filter((each) => !isRunning(each) || !described.has(each.id.slice(0, 12)))
  }

  /** Lists a project's services on all hosts. Only those in `services` are also looked for among non-members. */
  placementsIn(
    project: string,
    services: readonly string[],
  ): (Placement & { nodeName: string; agentDown: boolean })[] {
    const { cluster, liveness } = this.#base
    const keyOf = ({ node, service }: Placement) => `${node} ${service}`
    const all = new Map(this.#directory.placementsIn(project).map((each) => [keyOf(each), each]))
    for (const { node, names } of services.length > 0 ? this.#directory.nonMembersIn(project) : [])
      for (const service of services) {
        const found = { node, service, state: 'unknown', hasData: false, rank: 0, isJoint: false }
        const isNamed = names.includes(`${service.toLowerCase()}.${project}`)
        if (isNamed && (all.get(keyOf(found))?.state ?? 'plain') === 'plain')
          all.set(keyOf(found), found)
      }
    return Array.from(all.values(), (placement) => ({
      ...placement,
      nodeName: cluster.records.nameOf(placement.node),
      agentDown: isAgentOrHostDown(liveness.stateOf(placement.node)),
    }))
  }

  /** Says whether an external network is internal for a project, which reads this host's file and Docker afresh. */
  isInternal(query: { network: string; project: string; isInDocker: boolean }): boolean {
    return this.#directory
      .definersOfInternal(query.network)
      .some(
        ({ node, project }) =>
          node !== this.#context.config.self || (project !== query.project && !query.isInDocker),
      )
  }

  foreignNamesFor(project: string): string[] {
    const foreign = this.#dockerWorkloads().filter((each) => each.project !== project)
    return [...new Set(foreign.flatMap(namesInDocker))]
  }

  get nodesWithServices(): NodeId[] {
    const { index } = this.#directory
    const isAssigned = (line: string) => isServiceLine(line) && line.split(' ')[1] !== 'plain'
    return [...index.nodes].filter((node) => allLinesOfList(index.listOf(node)).some(isAssigned))
  }

  /** The programs for which containers of other hosts have labels. */
  get labelReadersElsewhere(): string[] {
    const { self } = this.#context.config
    return labelReaders.filter(
      (reader) =>
        this.#directory.nodesWithLabelsFor(reader).some((node) => node !== self) ||
        this.#base.featureViews.sharedLabels?.isUsedElsewhere(reader),
    )
  }

  /** Says why declared networks would protect nothing, and what helps. */
  whyUnprotected(): string | undefined {
    return this.#base.featureViews.isolate
      ? undefined
      : 'isolate is off on this host: run starling set --unset isolate'
  }

  handle(event: FeatureEvent): void {
    if (event.type !== 'compose-state-read') return
    const { containers } = event
    // The last project's problems must end with it.
    if (this.#local.projects.length > 0) this.#compareTimer.dueIn(compareDelayMs)
    this.#local = event
    if (containers)
      this.#serviceLines = formatServiceLines({ ...event, containers }, this.#context.config.self)
    this.#publishedContainers = undefined
    this.#context.wake('leases')
  }

  /** The record may bring the name of a container that is not a member. */
  handleRecordChange(): void {
    this.#announceChange()
  }

  handleTopologyChange(): void {
    this.#superseded.handleLivenessChange()
    this.#announceChange()
  }

  handleConditionsChange(): void {
    this.#announceChange()
  }

  flush(): void {
    const { containers } = this.#base.ipam
    if (containers === this.#publishedContainers) return
    this.#publishedContainers = containers
    const { added } = this.#list.set([
      ...this.#serviceLines,
      ...fastFlatMap(containers, formatMemberLines),
    ])
    this.#list.publish(added.length > 0 ? 'normal' : 'low')
    this.#updateList(this.#context.config.self, this.#list.current)
    this.#reportProblems()
    this.#announceChange()
  }

  #updateList(node: NodeId, list: PagedList): void {
    const { index } = this.#directory
    this.#superseded.handleListChange(index.listOf(node), list)
    index.update(node, list)
  }

  #localMembers(): Workload[] {
    if (this.#list.lineCount === 0) return []
    return fastFlatMap(this.#base.ipam.containers, ([{ workload }]) =>
      workload && declarationOf(workload) ? [workload] : [],
    )
  }

  #dockerWorkloads(): Workload[] {
    return fastFlatMap(this.#base.ipam.containers, ([{ attachment, workload }]) =>
      workload && attachment.door === 'docker' ? [workload] : [],
    )
  }

  #announceChange(): void {
    if (!isDeepEqual(this.superseded, this.#superseded.all)) {
      this.superseded = this.#superseded.all
      this.#context.wake('leases')
      this.#context.emitToFeatures({ type: 'names-changed', node: 'everyone' })
    }
    if (this.#local.projects.length === 0) return
    this.#context.emitToFeatures({ type: 'members-changed' })
    this.#compareTimer.dueIn(compareDelayMs)
  }

  #reportProblems(): void {
    const { projects, containers = [] } = this.#local
    const members = this.#localMembers()
    this.#context.reportProblems(
      'compose',
      ...findDetached({ projects, containers }),
      ...(this.#base.featureViews.isolate ? [] : findUnprotected(projects, members)),
      ...(members.length > 0 ? findHiddenNames(this.#dockerWorkloads()) : []),
    )
  }

  #compareWithOtherHosts(): void {
    const sources: ClusterSources = {
      directory: this.#directory,
      self: this.#context.config.self,
      nameOf: (node) => this.#base.cluster.records.nameOf(node),
    }
    this.#context.reportProblems(
      'compose/hosts',
      ...this.#local.projects.flatMap((project) => [
        ...findSeparateData(project, sources),
        ...findDifferingFiles(project, sources),
      ]),
    )
  }
}
