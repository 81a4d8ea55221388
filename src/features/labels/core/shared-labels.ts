/** Publishes the selected labels of this host's containers, and follows those of all hosts. */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Label } from '../../../core/addresses/workload.ts'
import type { Base, FeatureStateMachine } from '../../../core/agent/feature-state-machine.ts'
import { allLinesOfList } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import { publishesContainerList } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { Borrower, SharedLabelsView } from '../../offers.ts'
import { CatchUp } from './catch-up.ts'
import { Directory, type ListedContainer } from './directory.ts'
import {
  asksForReader,
  formatReaderLine,
  formatRefusalLine,
  isUnderPrefix,
  labelListName,
  parseContainerLine,
  type SharedContainer,
} from './list.ts'
import {
  describeBorrower,
  describeLocalContainer,
  findImageLabels,
  findLeftOut,
  type LocalContainer,
  type SharingRules,
} from './local-containers.ts'
import {
  type DockerContainer,
  describeReader,
  describeRefusals,
  findMistakes,
  findRefusals,
  findUnattached,
} from './readers.ts'
import { type ConstrainedKeys, isForTraefik, keysHiddenFromTraefik } from './traefik-constraints.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    /** The first of these events also means that Docker has described its running containers. */
    labels:
      | { readonly type: 'label-users-read'; readonly containers: readonly DockerContainer[] }
      /** Something that reads like Traefik follows the socket's events, and so may be one outside Docker. */
      | { readonly type: 'label-followers-changed'; readonly hasAny: boolean }
      /** No agent has served the socket since the boot, so no proxy knows a container that it could lose. */
      | { readonly type: 'label-socket-is-new' }
  }
}

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    /** The list of containers, or whether it is complete, may have changed. */
    labels: { readonly type: 'shared-labels-changed' }
  }
}

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly labels?: LabelsView
  }
}

export type LabelsView = Pick<
  SharedLabels,
  | 'prefixes'
  | 'selects'
  | 'containers'
  | 'isComplete'
  | 'mayAnswer'
  | 'isBesideTraefik'
  | 'nodesNotSharing'
  | 'constrainedKeys'
  | 'mayTraefikServe'
>

/** A verdict on a reader rests on several lists and on the rules of isolation, which do not arrive together. */
const readerCheckDelayMs = 2_000

export class SharedLabels implements FeatureStateMachine, SharedLabelsView {
  readonly view: FeatureStateMachine['view'] = { labels: this, sharedLabels: this }
  readonly prefixes: readonly string[]
  readonly #context: AgentContext
  readonly #base: Base
  readonly #list: PublishedContainerList
  readonly #directory: Directory
  readonly #readerTimer: Timer
  readonly #catchUp: CatchUp
  readonly #rules: SharingRules
  readonly #describe: (leases: ContainerLeases) => LocalContainer | undefined
  #leases: readonly ContainerLeases[] | undefined
  #local: readonly LocalContainer[] = []
  /** Undefined until Docker has answered. */
  #inDocker: readonly DockerContainer[] | undefined
  /** Undefined until Docker has answered. */
  #borrowers: readonly Borrower[] | undefined
  /** The borrowers of the last run, which serve until then. */
  #formerBorrowers: readonly LocalContainer[]
  /** The gateways for which the borrowers have been described. Undefined if they must be described again. */
  #gateways: string | undefined
  #isSocketNew = false
  #hasFollowers = false
  constrainedKeys: ConstrainedKeys = 'unknown'
  #linesAboutReaders: readonly string[] = []

  constructor(context: AgentContext, base: Base, prefixes: readonly string[]) {
    const rules = { bootId: context.config.bootId, prefixes }
    this.#rules = rules
    this.prefixes = prefixes
    this.#context = context
    this.#base = base
    this.#describe = memoized((leases) => describeLocalContainer(leases, rules))
    this.#catchUp = new CatchUp(context, base)
    const { isHostGone } = this.#catchUp
    this.#directory = new Directory({
      cluster: base.cluster,
      selects: this.selects,
      isHostGone,
      isTrusted: (node) => !this.#isSocketNew || this.#catchUp.isCurrent(node),
    })
    this.#readerTimer = context.createTimer('label-readers', () => this.#checkReaders())
    this.#list = base.lists.openOwnList(labelListName)
    // Other nodes tell by the list that this one shares labels.
    this.#list.isPublishedWhenEmpty = true
    this.#formerBorrowers = allLinesOfList(this.#list.current).flatMap((line) => {
      const container = parseContainerLine(line)
      return container?.borrows ? { ...container, line } : []
    })
    this.#directory.update(context.config.self, this.#list.current)
    base.lists.subscribe(labelListName, ({ node, after }) => {
      this.#directory.update(node, after)
      this.#announceChange()
    })
  }

  readonly selects = (label: Label): boolean =>
    this.prefixes.some((prefix) => isUnderPrefix(label, prefix))

  get containers(): readonly ListedContainer[] {
    return this.#directory.containers
  }

  /** False from the agent's start until it knows the containers of all hosts. A proxy drops what a list lacks. */
  get isComplete(): boolean {
    return this.#catchUp.isComplete
  }

  get mayAnswer(): boolean {
    return this.isComplete || this.#isSocketNew
  }

  /** True if the container and all Traefiks here use this host's network, so that Traefik can call it on loopback. */
  isBesideTraefik({ node, borrows }: ListedContainer): boolean {
    if (borrows !== 'host' || node !== this.#context.config.self) return false
    const proxies = this.#inDocker?.filter(({ constrainedKeys }) => constrainedKeys) ?? []
    return proxies.length > 0 && proxies.every(({ network }) => network === 'host')
  }

  get nodesNotSharing(): string[] {
    const { self } = this.#context.config
    return this.#base.cluster.records
      .records()
      .filter((each) => each.origin !== self && !publishesContainerList(each, labelListName))
      .map(({ name }) => name)
      .sort()
  }

  mayTraefikServe(container: SharedContainer): boolean {
    return isForTraefik(container) && this.#keysHiddenBy(container).length === 0
  }

  isUsedElsewhere(prefix: string): boolean {
    return this.containers.some(
      ({ node, labels }) =>
        node !== this.#context.config.self && labels.some((label) => isUnderPrefix(label, prefix)),
    )
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'label-followers-changed') {
      this.#hasFollowers = event.hasAny
      this.#readerTimer.dueIn(readerCheckDelayMs)
    }
    if (event.type === 'label-socket-is-new') {
      this.#isSocketNew = true
      this.#formerBorrowers = []
      this.#gateways = undefined
      this.handleConditionsChange()
    }
    if (event.type === 'borrowers-read') {
      this.#borrowers = event.borrowers
      this.#gateways = undefined
      this.#context.wake('leases')
    }
    if (event.type !== 'label-users-read') return
    this.#inDocker = event.containers
    const all = event.containers.flatMap(({ constrainedKeys }) =>
      constrainedKeys ? [constrainedKeys] : [],
    )
    this.constrainedKeys =
      all.length === 0 || all.includes('unknown') ? 'unknown' : [...new Set(all.flat())].sort()
    this.#announceChange()
  }

  handleRecordChange(): void {
    this.handleTopologyChange()
  }

  handleTopologyChange(): void {
    this.#directory.invalidate()
    this.#announceChange()
  }

  handleConditionsChange(): void {
    this.#context.wake('leases')
    this.handleTopologyChange()
  }

  flush(): void {
    const { containers, isUnreadable } = this.#base.ipam
    const hasHostBorrower = this.#borrowers?.some(({ addresses }) => addresses === 'host')
    const gateways = hasHostBorrower
      ? this.#base.ipam.view().subnets.map(({ gateway }) => gateway)
      : []
    const gatewaysText = gateways.map(({ text }) => text).join()
    // Without its leases, the agent knows no better than the list of its last run.
    if ((containers !== this.#leases || gatewaysText !== this.#gateways) && !isUnreadable) {
      this.#leases = containers
      this.#gateways = gatewaysText
      this.#local = [
        ...containers.flatMap((leases) => this.#describe(leases) ?? []),
        ...(this.#borrowers?.flatMap(
          (each) => describeBorrower(each, gateways, this.#rules) ?? [],
        ) ?? this.#formerBorrowers),
      ]
      this.#publish()
      this.#readerTimer.dueIn(readerCheckDelayMs)
    }
    const { isComplete, currentCount } = this.#catchUp
    this.#catchUp.update({ awaitsDocker: this.#undescribed.length > 0 })
    if (this.isComplete !== isComplete || this.#catchUp.currentCount !== currentCount)
      this.handleTopologyChange()
  }

  /** The addresses of Docker's containers, as long as Docker has not answered. */
  get #undescribed(): string[] {
    return (this.#inDocker ? [] : this.#base.ipam.containers).flatMap(
      ([{ attachment, address }]) => (attachment.door === 'docker' ? address.text : []),
    )
  }

  #keysHiddenBy(container: SharedContainer): string[] {
    return keysHiddenFromTraefik(container, this.constrainedKeys, this.selects)
  }

  #findWithheld(): Problem[] {
    const asking = (this.#hasFollowers ? this.containers : []).filter(({ labels }) =>
      asksForReader(labels, 'traefik'),
    )
    const withheld = asking.filter((each) => this.#keysHiddenBy(each).length > 0)
    if (withheld.length === 0) return []
    const keys = [...new Set(withheld.flatMap((each) => this.#keysHiddenBy(each)))].sort()
    const containers = [...new Set(withheld.map(({ name }) => name))].sort()
    return [{ code: 'labels-withheld', containers, keys, prefixes: this.prefixes }]
  }

  #publish(): void {
    const { added, removed } = this.#list.set([
      ...this.#local.flatMap(({ line }) => line ?? []),
      ...this.#linesAboutReaders,
    ])
    // Until other hosts hear of a stop, their proxies send requests to the container.
    this.#list.publish(removed.length > 0 ? 'urgent' : 'normal')
    this.#context.reportProblems(
      'labels',
      ...findLeftOut(this.#local, new Set(allLinesOfList(this.#list.current))),
      ...findImageLabels(
        [...(this.#leases ?? []).map(([lease]) => lease), ...(this.#borrowers ?? [])].map(
          ({ workload = {} }) => workload,
        ),
      ),
    )
    if (added.length + removed.length === 0) return
    this.#directory.update(this.#context.config.self, this.#list.current)
    this.#announceChange()
  }

  #announceChange(): void {
    this.#readerTimer.dueIn(readerCheckDelayMs)
    if (this.mayAnswer) this.#context.emitToFeatures({ type: 'shared-labels-changed' })
    if (!this.isComplete) this.#context.wake('leases')
  }

  #checkReaders(): void {
    const base = this.#base
    const { self } = this.#context.config
    const directory = this.#directory
    const local = this.#inDocker?.filter(({ mount }) => mount) ?? []
    // Any host may refuse a reader, unless the cluster does without isolation.
    const isolates = base.featureViews.isolate !== undefined && this.isComplete
    const own = isolates ? local.flatMap((each) => describeReader(each, this.prefixes, base)) : []
    const readers = isolates
      ? directory.readers.filter(({ prefix }) => this.selects([prefix, '']))
      : []
    const byPrefix = Map.groupBy(readers, ({ prefix }) => prefix)
    const refusals = this.#local.flatMap((each) => findRefusals(each, byPrefix, base))
    const lines = [...own.map(formatReaderLine), ...refusals.map(formatRefusalLine)]
    this.#linesAboutReaders = [...new Set(lines)]
    if (this.#leases) this.#publish()
    const ofOwnReaders = (own.length > 0 ? directory.refusals : []).filter(
      ({ reader }) => directory.ownerOf(reader.address) === self,
    )
    const undescribed = this.#catchUp.isOverdue ? this.#undescribed : []
    this.#context.reportProblems(
      'labels/readers',
      undescribed.length > 0 && {
        code: 'labels-left-out',
        containers: undescribed,
        why: 'no-docker',
      },
      ...findUnattached(this.#inDocker ?? [], this.prefixes, base, this.#borrowers ?? []),
      ...findMistakes(local, base),
      ...this.#findWithheld(),
      ...describeRefusals([...refusals, ...ofOwnReaders]),
    )
  }
}
