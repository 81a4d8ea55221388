/** Reads the lists of all nodes, and keeps only what each node may say. */

import type { Label } from '../../../core/addresses/workload.ts'
import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import { allLinesOfList, type PagedList } from '../../../core/lists/pages.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { fastFlatMap, memoized } from '../../../core/step/memoized.ts'
import {
  parseContainerLine,
  parseReaderLine,
  parseRefusalLine,
  type Reader,
  type Refusal,
  type SharedContainer,
} from './list.ts'
import { digestOfHiddenKey } from './traefik-constraints.ts'

export interface ListedContainer extends SharedContainer {
  readonly node: NodeId
  readonly nodeName: string
}

interface NodeList {
  list: PagedList
  /** The containers by their lines, as of `parsed`. A host without a proxy seldom needs them. */
  byLine: ReadonlyMap<string, ListedContainer | undefined>
  parsed?: PagedList
  nodeName?: string
}

export interface DirectoryDeps {
  readonly cluster: Base['cluster']
  selects(label: Label): boolean
  isHostGone(node: NodeId): boolean
  /** False while the node's list may be from before this host's boot. */
  isTrusted(node: NodeId): boolean
}

export class Directory {
  readonly #deps: DirectoryDeps
  readonly #byNode = new Map<NodeId, NodeList>()
  #containers: readonly ListedContainer[] | undefined

  constructor(deps: DirectoryDeps) {
    this.#deps = deps
  }

  /** The containers that this host routes to. An unchanged container remains the same object. */
  get containers(): readonly ListedContainer[] {
    this.#containers ??= fastFlatMap(this.#listsOfLiveHosts(), ([node, known]) =>
      this.#parse(node, known).filter(({ addresses }) =>
        addresses.every((address) => this.ownerOf(address) === node),
      ),
    )
    return this.#containers
  }

  get readers(): Reader[] {
    return this.#listsOfLiveHosts().flatMap(([node, { list }]) =>
      readersIn(list).filter(({ address }) => this.ownerOf(address) === node),
    )
  }

  get refusals(): Refusal[] {
    return this.#listsOfLiveHosts().flatMap(([, { list }]) => refusalsIn(list))
  }

  update(node: NodeId, list: PagedList): void {
    if (list.size === 0) this.#byNode.delete(node)
    else this.#byNode.set(node, { byLine: new Map(), ...this.#byNode.get(node), list })
    this.invalidate()
  }

  /** Called when a host may have died, or an address may have moved. */
  invalidate(): void {
    this.#containers = undefined
  }

  ownerOf(address: Address): NodeId | undefined {
    const { cluster, isHostGone } = this.#deps
    const subnet = cluster.subnetOf(address)
    return subnet && cluster.ownerOf(address, cluster.holder(subnet)?.origin, isHostGone)
  }

  #listsOfLiveHosts(): [NodeId, NodeList][] {
    return [...this.#byNode].filter(
      ([node]) => this.#deps.isTrusted(node) && !this.#deps.isHostGone(node),
    )
  }

  #parse(node: NodeId, known: NodeList): ListedContainer[] {
    const { list } = known
    const nodeName = this.#deps.cluster.records.record(node)?.name ?? ''
    const byLine = nodeName === known.nodeName ? known.byLine : undefined
    if (known.parsed !== list || !byLine)
      known.byLine = new Map(
        allLinesOfList(list).map((line) => [
          line,
          byLine?.get(line) ?? this.#read(line, { node, nodeName }),
        ]),
      )
    known.parsed = list
    known.nodeName = nodeName
    return [...known.byLine.values()].filter((each) => each !== undefined)
  }

  /** This host's readers see only the prefixes that this host's operator has listed. */
  #read(
    line: string,
    host: Pick<ListedContainer, 'node' | 'nodeName'>,
  ): ListedContainer | undefined {
    const container = parseContainerLine(line)
    const { labels = [], others = [] } = Object.groupBy(container?.labels ?? [], (label) =>
      this.#deps.selects(label) ? 'labels' : 'others',
    )
    const hidden = container?.hidden?.concat(
      others.map(([key]) => digestOfHiddenKey(key, 'operator')),
    )
    return container && labels.length > 0 ? { ...container, labels, hidden, ...host } : undefined
  }
}

const readersIn = memoized((list: PagedList) =>
  allLinesOfList(list).flatMap((line) => parseReaderLine(line) ?? []),
)

const refusalsIn = memoized((list: PagedList) =>
  allLinesOfList(list).flatMap((line) => parseRefusalLine(line) ?? []),
)
