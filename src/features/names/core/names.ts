/** Publishes the DNS names of this host's containers, and looks up container names across the cluster. */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Base, FeatureStateMachine } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import { type Pool, subnetAt, subnetIndex } from '../../../core/ip/pool.ts'
import { containsAddress } from '../../../core/ip/prefix.ts'
import { InvertedIndex } from '../../../core/lists/inverted-index.ts'
import { allLinesOfList } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import { isHostGone } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import type { ContainerNamesAndAddresses, ContainerNamesView, NameQuery } from '../../offers.ts'
import { DnsRedirector } from './dns-redirector.ts'
import { isLocalClient } from './local-networks.ts'
import {
  addressesInLine,
  dnsNameListName,
  extractNamesAndSuffixes,
  formatDnsNameLines,
  lineContainsDnsName,
  linesContainingWord,
  parseDnsNameLine,
  searchKeyForSubdomains,
} from './name-list.ts'

/** The maximum number of containers that one DNS lookup examines. */
const maxContainersPerLookup = 128
/**
 * For round-robin DNS, successive lookups start at different places in the list of containers. Stepping by the golden
 * ratio spreads them evenly over a list of any length.
 */
const goldenRatio = (1 + Math.sqrt(5)) / 2

export const createStateMachine = (context: AgentContext, base: Base): FeatureStateMachine =>
  new Names(context, base)

class Names implements FeatureStateMachine, ContainerNamesView {
  readonly view = { names: this }
  readonly #context: AgentContext
  readonly #base: Base
  readonly #redirect: DnsRedirector
  readonly #list: PublishedContainerList
  readonly #index = new InvertedIndex(extractNamesAndSuffixes)
  /** Caches the node that holds each subnet, by the subnet's index in the pool. */
  readonly #subnetHolders = { 4: new Map<bigint, NodeId>(), 6: new Map<bigint, NodeId>() }
  #revision = 0
  #publishedContainers: readonly ContainerLeases[] | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#redirect = new DnsRedirector(context, base.kernel)
    this.#list = base.lists.openOwnList(dnsNameListName)
    base.lists.subscribe(dnsNameListName, ({ node, after }) => {
      this.#index.update(node, after)
      this.#revision += 1
    })
  }

  get isInSync(): boolean {
    return this.#base.lists.isInSync
  }

  get revision(): number {
    return this.#revision
  }

  get lacksRedirect(): boolean {
    return this.#redirect.isMissing
  }

  handle(event: FeatureEvent): void {
    this.#redirect.handle(event)
  }

  handleRecordChange(): void {
    this.handleTopologyChange()
  }

  handleTopologyChange(): void {
    this.#revision += 1
    for (const holders of Object.values(this.#subnetHolders)) holders.clear()
  }

  flush(): void {
    const { ipam } = this.#base
    if (ipam.containers !== this.#publishedContainers) this.#publishOwnNames()
    this.#publishedContainers = ipam.containers
    const containers = this.#list.omittedCount
    this.#context.reportProblems('names', containers > 0 && { code: 'names-left-out', containers })
  }

  isLocalClient(address: Address): boolean {
    return isLocalClient(this.#base.kernel.interfaces, address)
  }

  resolve(query: NameQuery, turn: number): Address[] {
    for (const name of candidateNames(query)) {
      const ofService = query.services?.answerFor(name, turn)?.addresses ?? []
      const found = ofService.length > 0 ? [...ofService] : this.#findAddresses(name, turn)
      const { declaredNetworks } = this.#base.featureViews
      if (found) return found.filter((address) => !declaredNetworks?.isSuperseded(address))
    }
    return []
  }

  hasSubdomains(query: NameQuery): boolean {
    for (const name of candidateNames(query)) {
      for (const place of this.#index.pagesContaining(searchKeyForSubdomains(name))) {
        const page = this.#index.pageById(place)
        if (!page || this.#isHostGone(page.node)) continue
        for (const line of linesContainingWord(page.text, `.${name}`))
          if (this.#filterRoutedTo(page.node, addressesInLine(line)).length > 0) return true
      }
    }
    return false
  }

  nameOf(address: Address): string | undefined {
    const node = this.ownerOf(address)
    if (node === undefined || this.#isHostGone(node)) return undefined
    const { pages } = this.#index.listOf(node)
    for (const line of pages.flatMap((page) => linesContainingWord(page, address.text))) {
      const { addresses, names } = parseDnsNameLine(line)
      if (addresses.some(({ text }) => text === address.text)) return names[0]
    }
    return undefined
  }

  ownerOf(address: Address): NodeId | undefined {
    const pool = this.#context.config.pools.find(({ prefix }) => containsAddress(prefix, address))
    return (
      pool && this.#base.cluster.ownerOf(address, this.#holderOf(pool, address), this.#isHostGone)
    )
  }

  *all(): Generator<ContainerNamesAndAddresses> {
    for (const node of [...this.#index.nodes]) {
      if (this.#isHostGone(node)) continue
      for (const container of allLinesOfList(this.#index.listOf(node)).map(parseDnsNameLine)) {
        const addresses = this.#filterRoutedTo(node, container.addresses)
        if (addresses.length > 0) yield { ...container, addresses, node }
      }
    }
  }

  /**
   * Returns a name's addresses, or undefined if no node publishes the name.
   *
   * If the name exists but its container's host is down, returns an empty list. Returning undefined would make the
   * caller try a less qualified name, which could match an unrelated container.
   */
  #findAddresses(name: string, turn: number): Address[] | undefined {
    const places = this.#index.pagesContaining(name)
    const found: Address[] = []
    let isKnown = false
    let containers = 0
    const first = Math.floor(((turn * goldenRatio) % 1) * places.length)
    for (let at = 0; at < places.length; at += 1) {
      const page = this.#index.pageById(places[(at + first) % places.length] ?? 0)
      if (!page || (isKnown && this.#isHostGone(page.node))) continue
      for (const line of linesContainingWord(page.text, name)) {
        const isNamed = lineContainsDnsName(line, name)
        isKnown ||= isNamed
        if (this.#isHostGone(page.node)) break
        if (isNamed) found.push(...this.#filterRoutedTo(page.node, addressesInLine(line)))
        containers += 1
        if (containers === maxContainersPerLookup) return found
      }
    }
    return isKnown ? found : undefined
  }

  #holderOf(pool: Pool, { family, value }: Address): NodeId | undefined {
    const index = subnetIndex(pool, value)
    const known = this.#subnetHolders[family].get(index)
    if (known) return known
    const holder = this.#base.cluster.holder(subnetAt(pool, index))?.origin
    if (holder) this.#subnetHolders[family].set(index, holder)
    return holder
  }

  /**
   * Keeps only the addresses that are routed to `node`, so that a node cannot publish names for another node's
   * addresses.
   */
  #filterRoutedTo(node: NodeId, addresses: readonly Address[]): Address[] {
    return addresses.filter((address) => this.ownerOf(address) === node)
  }

  /** Whether a node's host is gone. A stopped agent does not count, because its containers keep running. */
  readonly #isHostGone = (node: NodeId): boolean => isHostGone(this.#base.liveness.stateOf(node))

  #publishOwnNames(): void {
    const { added } = this.#list.set(fastFlatMap(this.#base.ipam.containers, formatDnsNameLines))
    // Publish removals at a lower priority, so that they do not delay new names, which clients are waiting for.
    this.#list.publish(added.length > 0 ? 'normal' : 'low')
    this.#index.update(this.#context.config.self, this.#list.current)
    this.handleTopologyChange()
  }
}

/**
 * Returns the full names to try, most specific first. For the name `db` and a client in the project `shop.prod`, these
 * are `db.shop.prod`, `db.prod` and `db`.
 */
function candidateNames({ name, project }: NameQuery): string[] {
  if (project === '') return [name]
  const labels = project.split('.')
  return [...labels.map((_, skipped) => [name, ...labels.slice(skipped)].join('.')), name]
}
