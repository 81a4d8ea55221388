/** Publishes the DNS names of this host's containers, and decides which names of the cluster are true. */

import { nameWord } from '../../../core/addresses/declared-networks.ts'
import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Base, FeatureStateMachine } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { allLinesOfList, emptyPagedList, type PagedList } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import { isHostGone } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import {
  type ContainerNamesAndAddresses,
  type ContainerNamesView,
  composeListName,
} from '../../offers.ts'
import { DnsRedirector } from './dns-redirector.ts'
import { formatLine, marks, type SelfFile } from './files.ts'
import { findLocalAskers } from './local-networks.ts'
import {
  addressesInDnsNameLine,
  dnsNameListName,
  formatDnsNameLines,
  linesContainingWord,
  namesInDnsNameLine,
  parseDnsNameLine,
} from './name-list.ts'

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly nameSources?: NameSources
  }
}

export type NameSources = Omit<Names, keyof FeatureStateMachine>

/** The addresses of a full host take 0.4 MB. */
const recentFilesMax = 4

export const createStateMachine = (context: AgentContext, base: Base): FeatureStateMachine =>
  new Names(context, base)

class Names implements FeatureStateMachine, ContainerNamesView {
  readonly view: FeatureStateMachine['view'] = { names: this, nameSources: this }
  readonly redirect: DnsRedirector
  readonly #context: AgentContext
  readonly #base: Base
  readonly #list: PublishedContainerList
  readonly #names = new Map<NodeId, PagedList>()
  readonly #members = new Map<NodeId, PagedList>()
  readonly #recentlyOwned = new Map<string, ReadonlyMap<string, Address[]>>()
  revision = 0
  #hadKeptAddresses = false
  #publishedContainers: readonly ContainerLeases[] | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.redirect = new DnsRedirector(context, base.kernel)
    this.#list = base.lists.openOwnList(dnsNameListName)
    const follow = (name: string, lists: Map<NodeId, PagedList>) =>
      base.lists.subscribe(name, ({ node, after }) => {
        if (after.size > 0) lists.set(node, after)
        else lists.delete(node)
        this.#announceChange(node)
      })
    follow(dnsNameListName, this.#names)
    follow(composeListName, this.#members)
  }

  /** False from the agent's start until it has received the other hosts' names. */
  get isInSync(): boolean {
    return this.#base.lists.isInSync
  }

  get nodes(): NodeId[] {
    return [...new Set([this.#context.config.self, ...this.#base.cluster.records.members])]
  }

  get containers(): readonly ContainerLeases[] {
    return this.#base.ipam.containers
  }

  /** Undefined until the kernel has been read. */
  get settings(): Pick<SelfFile, 'admitted' | 'subnetLengths'> | undefined {
    const { pools, firewall } = this.#context.config
    const outside = firewall?.allowFrom?.map(({ text }) => text) ?? []
    if (!this.#context.isMet('kernel')) return undefined
    return {
      admitted: { ...findLocalAskers(this.#base.kernel), outside },
      subnetLengths: Object.fromEntries(
        pools.map((each) => [each.prefix.family, each.subnetLength]),
      ),
    }
  }

  get subnets(): readonly Prefix[] {
    return this.#base.kernel.subnets
  }

  handle(event: FeatureEvent): void {
    this.redirect.handle(event)
  }

  handleRecordChange({ node }: RecordChange): void {
    this.#announceChange(node)
  }

  handleTopologyChange(prefixes: readonly Prefix[]): void {
    const { ownership, keptAddressOwners } = this.#base.cluster
    // A kept address belongs to a node that does not claim its subnet.
    const mayBeKept = this.#hadKeptAddresses || !keptAddressOwners.isEmpty
    this.#hadKeptAddresses = !keptAddressOwners.isEmpty
    if (mayBeKept) return this.#announceChange('everyone')
    for (const node of new Set(prefixes.flatMap(({ text }) => ownership.claimants(text))))
      this.#announceChange(node)
  }

  handleKernelChange(): void {
    this.#context.emitToFeatures({ type: 'names-changed', node: this.#context.config.self })
  }

  flush(): void {
    const { ipam } = this.#base
    if (ipam.containers !== this.#publishedContainers) this.#publishOwnNames()
    this.#publishedContainers = ipam.containers
    this.handleKernelChange()
    const containers = this.#list.omittedCount
    this.#context.reportProblems('names', containers > 0 && { code: 'names-left-out', containers })
  }

  ownerOf(address: Address): NodeId | undefined {
    const { cluster } = this.#base
    const subnet = cluster.subnetOf(address)
    return subnet && cluster.ownerOf(address, cluster.holder(subnet)?.origin, this.#isHostGone)
  }

  *all(word = ''): Generator<ContainerNamesAndAddresses> {
    for (const [node, list] of [...this.#names]) {
      if (this.#isHostGone(node)) continue
      const lines: string[] = word ? [] : allLinesOfList(list)
      for (const page of word ? list.pages : []) linesContainingWord(page, word, lines)
      for (const container of lines.map(parseDnsNameLine)) {
        const addresses = container.addresses.filter((each) => this.ownerOf(each) === node)
        if (addresses.length > 0) yield { ...container, addresses, node }
      }
    }
  }

  /** Returns a text that changes whenever the node's file does, or undefined if only the file itself can tell. */
  fingerprintOf(node: NodeId): string | undefined {
    if (!this.#base.cluster.keptAddressOwners.isEmpty) return undefined
    const roots = [this.#names.get(node)?.root, this.#membersOf(node).root]
    return [this.#isHostGone(node), roots, this.#subnetsOf(node), this.#supersededOn(node)].join()
  }

  /**
   * Returns the node's file. A node may publish only the addresses that are routed to it. The names of a host that is
   * down stay without addresses, because a less qualified name could lead to an unrelated container.
   */
  fileOf(node: NodeId): string {
    const wordsByAddresses = new Map<string, string[]>()
    for (const line of allLinesOfList(this.#names.get(node) ?? emptyPagedList))
      wordsByAddresses.set(line.split(' ', 1).join(), namesInDnsNameLine(line))
    for (const line of allLinesOfList(this.#membersOf(node))) {
      const [first = '', project = '', ...rest] = line.split(' ')
      const words = rest.filter((word) => /^[!-+--~]*\/[!-+--~]+$/.test(word))
      const before = wordsByAddresses.get(first) ?? []
      if (words.length > 0)
        wordsByAddresses.set(first, [...before, marks.project + project, ...words])
    }
    const superseded = this.#supersededOn(node)
    const owned = this.#findOwned(node, this.#isHostGone(node) ? [] : [...wordsByAddresses.keys()])
    const lines = Array.from(wordsByAddresses, ([first, words]) => {
      const isSuperseded = superseded.some(
        ([project, end]) => words.includes(project) && words.some((word) => word.endsWith(end)),
      )
      return formatLine((!isSuperseded && owned.get(first)) || [], words)
    })
    return formatLine([], this.#subnetsOf(node)) + lines.join('')
  }

  /** Reads each line's addresses, and keeps those of the node. Most are the same as in its last file. */
  #findOwned(node: NodeId, firstWords: readonly string[]): ReadonlyMap<string, Address[]> {
    const isStable = this.#base.cluster.keptAddressOwners.isEmpty
    const key = [node, this.#subnetsOf(node)].join()
    const known = isStable ? this.#recentlyOwned.get(key) : undefined
    const read = (text: string) =>
      addressesInDnsNameLine(text).filter((each) => this.ownerOf(each) === node)
    const owned = new Map(firstWords.map((text) => [text, known?.get(text) ?? read(text)]))
    this.#recentlyOwned.delete(key)
    if (isStable) this.#recentlyOwned.set(key, owned)
    const [oldest = ''] = this.#recentlyOwned.keys()
    if (this.#recentlyOwned.size > recentFilesMax) this.#recentlyOwned.delete(oldest)
    return owned
  }

  /** Returns the project's word, and the end of the service's, for each copy that another host has replaced. */
  #supersededOn(node: NodeId): (readonly [string, string])[] {
    const all = this.#base.featureViews.declaredNetworks?.superseded ?? []
    return all
      .filter((each) => each.node === node)
      .map(({ project, service }) => [
        marks.project + project,
        nameWord({ network: '', name: service }),
      ])
  }

  #membersOf(node: NodeId): PagedList {
    const isOwn = node === this.#context.config.self
    const list = isOwn ? this.#base.featureViews.declaredNetworks?.ownList : this.#members.get(node)
    return list ?? emptyPagedList
  }

  #subnetsOf(node: NodeId): string[] {
    const { cluster } = this.#base
    return (cluster.records.record(node)?.claims ?? [])
      .filter(({ prefix }) => cluster.holder(prefix)?.origin === node)
      .map(({ prefix }) => marks.subnet + prefix.text)
  }

  /** A stopped agent does not count, because its containers keep running. */
  readonly #isHostGone = (node: NodeId): boolean => isHostGone(this.#base.liveness.stateOf(node))

  #publishOwnNames(): void {
    const { added } = this.#list.set(fastFlatMap(this.#base.ipam.containers, formatDnsNameLines))
    // Publish removals at a lower priority, so that they do not delay new names, which clients are waiting for.
    this.#list.publish(added.length > 0 ? 'normal' : 'low')
    this.#names.set(this.#context.config.self, this.#list.current)
    this.revision += 1
  }

  #announceChange(node: NodeId | 'everyone'): void {
    this.revision += 1
    this.#context.emitToFeatures({ type: 'names-changed', node })
  }
}
