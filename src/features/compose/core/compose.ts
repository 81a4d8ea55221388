/** Publishes this host's Compose services and members, and answers questions about those of the cluster. */

import {
  declarationOf,
  isConfined,
  kindOfMac,
  spanningNetworksOf,
} from '../../../core/addresses/declared-networks.ts'
import type { ContainerLeases, Lease } from '../../../core/addresses/lease.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import type {
  Base,
  FeatureStateMachine,
  FeatureStateMachineFactory,
} from '../../../core/agent/feature-state-machine.ts'
import { publishesContainerList } from '../../../core/lists/list-definition.ts'
import { allLinesOfList } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import {
  type ContainerKind,
  type DeclaredNetworksView,
  type MemberNameQuery,
  mayBeServiceBackend,
} from '../../offers.ts'
import { Directory, type Member, type Placement } from './directory.ts'
import {
  composeListDefinition,
  formatMemberLines,
  isServiceLine,
  namesOnAllNetworks,
} from './list.ts'
import {
  type AssignedProject,
  type ComposeContainer,
  expectationFor,
  formatServiceLines,
  isDetached,
  isRunning,
} from './local-services.ts'
import { resolveForMember } from './resolve.ts'

interface LocalState {
  readonly projects: readonly AssignedProject[]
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

export type ComposeView = Omit<Compose, keyof FeatureStateMachine>

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new Compose(context, base)

class Compose implements FeatureStateMachine, DeclaredNetworksView {
  readonly view: FeatureStateMachine['view'] = { compose: this, declaredNetworks: this }
  readonly #context: AgentContext
  readonly #base: Base
  readonly #list: PublishedContainerList
  readonly #directory: Directory
  #local: LocalState = { projects: [], containers: undefined, expectedWithoutDocker: 'plain' }
  #serviceLines: readonly string[]
  #publishedContainers: readonly ContainerLeases[] | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#directory = new Directory(base)
    this.#list = base.lists.openOwnList(composeListDefinition)
    // Other nodes tell by the list that this agent knows declared networks.
    this.#list.isPublishedWhenEmpty = true
    this.#serviceLines = allLinesOfList(this.#list.current).filter(isServiceLine)
    base.lists.subscribe(composeListDefinition, ({ node, after }) => {
      this.#directory.index.update(node, after)
      this.#announceChange()
    })
  }

  expectedKindOf({ mac }: Pick<Lease, 'mac'>): ContainerKind {
    const { containers, expectedWithoutDocker } = this.#local
    return (
      kindOfMac(mac) ??
      (containers ? expectationFor(this.startableMembers()) : expectedWithoutDocker)
    )
  }

  /** True once the services of this host and of all others are known. */
  get isComplete(): boolean {
    return this.#base.lists.isInSync && this.#local.containers !== undefined
  }

  resolve(query: MemberNameQuery): ReturnType<DeclaredNetworksView['resolve']> {
    const project = this.#local.projects.find(({ name }) => name === query.client.workload?.project)
    const { services } = this.#base.featureViews
    return resolveForMember(query, {
      directory: this.#directory,
      services,
      siblings: project?.members ?? [],
    })
  }

  /** Returns the members to which a new lease may belong. */
  startableMembers(): ComposeContainer[] {
    const members = this.#local.containers?.filter(({ declaration }) => declaration) ?? []
    if (members.length === 0) return []
    const described = new Set(this.#localMembers().map(({ shortId }) => shortId))
    return members.filter((each) => !isRunning(each) || !described.has(each.id.slice(0, 12)))
  }

  placementsOf({
    project,
    service,
  }: Record<'project' | 'service', string>): (Placement & { nodeName: string })[] {
    const { featureViews, cluster } = this.#base
    const listed = this.#directory.placementsOf({ project, service })
    const states = new Map(listed.map(({ node, state }) => [node, state]))
    for (const address of this.#directory.nonMembersNamed({ project, name: service })) {
      const node = featureViews.names?.ownerOf(address)
      if (node && (states.get(node) ?? 'plain') === 'plain') states.set(node, 'unknown')
    }
    return Array.from(states, ([node, state]) => ({
      node,
      state,
      nodeName: cluster.records.nameOf(node),
    }))
  }

  isInternal(network: string): boolean {
    return this.#directory.isInternal(network)
  }

  /** Says why declared networks would protect nothing, and what helps. */
  whyUnprotected(): string | undefined {
    const { featureViews, staged, cluster } = this.#base
    const fix = 'run starling set isolate=projects on all hosts'
    if (featureViews.isolate !== 'projects') return `this host does not isolate: ${fix}`
    if (staged.isWaiting('isolate')) return `not all hosts isolate yet: ${fix}`
    const older = cluster.records
      .records()
      .flatMap((record) =>
        publishesContainerList(record, composeListDefinition) ? [] : record.name,
      )
    if (older.length === 0) return undefined
    return `the agent is too old on ${formatShortList(older.sort())}: upgrade starling there, and ${fix}`
  }

  /** True if Docker's local aliases give the project's members the same answers as the agent. */
  hasOnlyLocalNames(project: string): boolean {
    const members = this.#localMembers().filter((each) => each.project === project)
    if (
      !this.isComplete ||
      members.length === 0 ||
      members.some((each) => mayBeServiceBackend(each))
    )
      return false
    const declared = members
      .flatMap((member) => declarationOf(member) ?? [])
      .flatMap(spanningNetworksOf)
    const networks = [...new Set(declared.map(({ name }) => name))]
    const names = new Set([
      ...declared.flatMap(({ aliases }) => aliases),
      ...members.flatMap(namesOnAllNetworks),
    ])
    const hasLocalAliases = ({ addresses: [address] }: Member): boolean => {
      const workload = address && this.#base.ipam.view().at(address)?.workload
      return workload?.project === project && declarationOf(workload)?.hasLocalAliases === true
    }
    return [...names].every((name) => {
      const holders = networks.flatMap((network) => this.#directory.membersNamed({ network, name }))
      const isAmongNonMembers = this.#directory.nonMembersNamed({ project, name }).length > 0
      return (
        !holders.some(hasLocalAliases) || (holders.every(hasLocalAliases) && !isAmongNonMembers)
      )
    })
  }

  handle(event: FeatureEvent): void {
    if (event.type !== 'compose-state-read') return
    const { projects, containers } = event
    this.#local = event
    if (containers)
      this.#serviceLines = formatServiceLines({ projects, containers }, this.#context.config.self)
    this.#publishedContainers = undefined
    this.#context.wake('leases')
  }

  /** The record may bring the name of a container that is not a member. */
  handleRecordChange(): void {
    this.#announceChange()
  }

  handleTopologyChange(): void {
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
    this.#directory.index.update(this.#context.config.self, this.#list.current)
    this.#reportProblems()
    this.#announceChange()
  }

  #localMembers(): Workload[] {
    if (this.#list.lineCount === 0) return []
    return fastFlatMap(this.#base.ipam.containers, ([{ workload }]) =>
      workload && declarationOf(workload) ? [workload] : [],
    )
  }

  #announceChange(): void {
    if (this.#local.projects.length > 0) this.#context.emitToFeatures({ type: 'members-changed' })
  }

  #reportProblems(): void {
    const { projects, containers = [] } = this.#local
    const detached = containers.filter((each) => isRunning(each) && isDetached(each, projects))
    const unprotected = (this.#base.featureViews.isolate ? [] : this.#localMembers())
      .filter((member) => {
        const declaration = declarationOf(member)
        const project = projects.find(({ name }) => name === member.project)
        return project?.needsIsolation || (declaration && isConfined(declaration))
      })
      .map(({ project = '' }) => project)
    this.#context.reportProblems(
      'compose',
      ...Array.from(
        Map.groupBy(detached, ({ project }) => project),
        ([project, all]) => ({
          code: 'compose-detached' as const,
          project,
          services: [...new Set(all.map(({ service }) => service))].sort(),
        }),
      ),
      unprotected.length > 0 && {
        code: 'compose-unprotected',
        projects: [...new Set(unprotected)].sort(),
      },
    )
  }
}
