/**
 * Tells other nodes which Pod has a local address whenever the Kubernetes API server is out of date about it. That
 * happens because kubelet reports a new Pod's address late, and a Pod that is gone may still show its old address.
 *
 * Each line of the published list has the address, followed by the Pod's key and creation time if the address belongs
 * to a Pod:
 *
 *     172.16.8.2 shop/web-0 1798500000
 */

import type { Base } from '../../../../../core/agent/feature-state-machine.ts'
import { parseAddress } from '../../../../../core/ip/address.ts'
import { allLinesOfList, type PagedList } from '../../../../../core/lists/pages.ts'
import type { PublishUrgency } from '../../../../../core/lists/publish-rate-limiter.ts'
import type { PublishedContainerList } from '../../../../../core/lists/published-container-list.ts'
import type { NodeId, NodeRecord } from '../../../../../core/records/record.ts'
import type { RecordChange } from '../../../../../core/records/record-map.ts'
import type { AgentContext } from '../../../../../core/step/agent-context.ts'
import type { Millis } from '../../../../../core/step/rng.ts'
import type { Timer } from '../../../../../core/step/timer.ts'
import { nodeOwningAddress } from '../address-owner.ts'
import type { PodIndex, PodReference } from './pod-index.ts'

export const podListName = 'pods'

/**
 * How long this node keeps gossiping a Pod's address once the API server has it. The overlap covers nodes that are
 * slow to get the API server's update.
 */
const lingerMs = 30_000
/** How long other nodes usually take to update their rules after we publish a Pod's address. */
const propagationMs = 100

interface PodListEntry {
  readonly text: string
  /** When the Kubernetes API server first reported this Pod at this address. */
  readonly agreedAt?: Millis
  /** When this entry was first published to other nodes. */
  sentAt?: Millis | undefined
}

type PublishedPods = readonly (readonly [address: string, place: PodReference])[]

export class PodAddressPublisher {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #index: PodIndex
  readonly #list: PublishedContainerList
  readonly #expiry: Timer
  /** The Pods that this node publishes to other nodes, by address. */
  #ownEntries = new Map<string, PodListEntry>()
  readonly #lists = new Map<NodeId, PagedList>()
  /** The address-to-Pod pairs that each other node has published, without any addresses that the node does not own. */
  readonly #podsByNode = new Map<NodeId, PublishedPods>()
  readonly #staleNodes = new Set<NodeId>()

  constructor(context: AgentContext, base: Base, index: PodIndex) {
    this.#context = context
    this.#base = base
    this.#index = index
    this.#list = base.lists.openOwnList(podListName)
    base.lists.subscribe(podListName, ({ node, after }) => {
      if (after.size > 0) this.#lists.set(node, after)
      else this.#lists.delete(node)
      this.#staleNodes.add(node)
      context.wake('host')
    })
    this.#expiry = context.createTimer('pods-expiry', () => this.#publish('low'))
  }

  /**
   * Estimates the time by which other nodes' policy rules will accept traffic from the Pod at this address. Returns 0
   * if there is no need to wait.
   */
  admittedAt(address: string): Millis {
    const line = this.#ownEntries.get(address)
    if (!line || line.agreedAt !== undefined || this.#base.cluster.records.size < 2) return 0
    return (line.sentAt ?? Number.POSITIVE_INFINITY) + propagationMs
  }

  /**
   * Updates the list of Pod addresses that this node publishes. `leased` maps each local address to its Pod's key, or
   * to an empty string if the container is not a Pod.
   */
  updateLeases(leased: ReadonlyMap<string, string>): void {
    const before = this.#ownEntries
    this.#ownEntries = new Map()
    let isUrgent = false
    for (const [address, key] of leased) {
      const pod = this.#index.pod(key)
      const text = pod ? `${address} ${key} ${pod.createdSeconds}` : address
      const old = before.get(address)?.text === text ? before.get(address) : undefined
      const isNeeded = this.#index.podReportedAt(address) !== pod
      isUrgent ||= isNeeded && !old
      if (isNeeded) this.#ownEntries.set(address, { text, sentAt: old?.sentAt })
      else if (old) this.#ownEntries.set(address, { agreedAt: this.#context.now, ...old })
    }
    // Publish a new Pod urgently. Until other nodes hear of the Pod, they may give it the permissions of the Pod that
    // last had the same address.
    this.#publish(isUrgent ? 'urgent' : 'low')
  }

  handleRecordChange({ node }: RecordChange): void {
    if (node === this.#context.config.self) this.#recordPublishTimes()
  }

  /** Marks the other nodes' Pod lists for rereading. Called when an address may now belong to a different node. */
  markListsStale(): void {
    for (const node of this.#podsByNode.keys()) this.#staleNodes.add(node)
  }

  /** Applies changes in other nodes' Pod lists to the address-to-Pod index. */
  flush(): void {
    const nodes = [...this.#staleNodes]
    this.#staleNodes.clear()
    const changes = new Map<string, PodReference | undefined>()
    // Process removals first, because an address may move from one node to another.
    for (const node of nodes)
      for (const [address] of this.#podsByNode.get(node) ?? []) changes.set(address, undefined)
    for (const node of nodes) {
      const record = this.#base.cluster.records.record(node)
      const places = record ? this.#readPublishedPods(record) : []
      if (this.#lists.has(node)) this.#podsByNode.set(node, places)
      else this.#podsByNode.delete(node)
      for (const [address, reference] of places) changes.set(address, reference)
    }
    for (const [address, reference] of changes) this.#index.setPublishedPod(address, reference)
  }

  #readPublishedPods(record: NodeRecord): PublishedPods {
    const { name, origin } = record
    const list = this.#lists.get(origin)
    return (list ? allLinesOfList(list) : []).flatMap((line) => {
      const [text = '', key = '', seconds] = line.split(' ', 3)
      const address = parseAddress(text)
      if (!address || nodeOwningAddress(this.#base, address) !== origin) return []
      return [[address.text, { key, node: name, createdSeconds: Number(seconds) }] as const]
    })
  }

  #recordPublishTimes(): void {
    const texts = new Set(allLinesOfList(this.#list.published))
    for (const line of this.#ownEntries.values())
      if (texts.has(line.text)) line.sentAt ??= this.#context.now
  }

  #publish(urgency: PublishUrgency): void {
    let endsAt: Millis | undefined
    for (const [address, { agreedAt }] of this.#ownEntries) {
      if (agreedAt === undefined) continue
      if (agreedAt + lingerMs <= this.#context.now) this.#ownEntries.delete(address)
      else endsAt = Math.max(endsAt ?? 0, agreedAt + lingerMs)
    }
    // Addresses that are no longer needed stay published for a while. Set the timer for the last expiry, so that a
    // single update removes them all.
    this.#expiry.dueAt(endsAt ?? Number.POSITIVE_INFINITY)
    this.#list.set(Array.from(this.#ownEntries.values(), ({ text }) => text))
    this.#list.publish(urgency)
  }
}
