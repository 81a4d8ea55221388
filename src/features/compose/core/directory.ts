/** Finds members and services in the lists of all nodes. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { InvertedIndex } from '../../../core/lists/inverted-index.ts'
import { splitPageIntoLines } from '../../../core/lists/pages.ts'
import { isHostGone } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { ContainerNamesAndAddresses } from '../../offers.ts'
import type { Copy } from './copies.ts'
import {
  dataWord,
  fileWord,
  internalWord,
  labelledWord,
  parseStanding,
  projectWord,
} from './list.ts'

export interface Placement extends Copy {
  readonly node: NodeId
  readonly service: string
}

export interface PublishedFile {
  readonly nodes: readonly NodeId[]
  /** The digest of each service's networks, by the digest of its name. */
  readonly networks: ReadonlyMap<string, string>
}

export class Directory {
  readonly index = new InvertedIndex(searchKeysIn)
  readonly #base: Base

  constructor(base: Base) {
    this.#base = base
  }

  /** Finds the containers of a project that are on starling's network without being members. */
  nonMembersIn(project: string): ContainerNamesAndAddresses[] {
    const all = [...(this.#base.featureViews.names?.all(`.${project}`) ?? [])]
    return all.filter(({ node, addresses }) => {
      const start = `${addresses.map(({ text }) => text).join()} `
      return !this.index.listOf(node).pages.some((page) => page.includes(start))
    })
  }

  placementsIn(project: string): Placement[] {
    const prefix = projectWord(project)
    return [...this.#linesWith(prefix)].flatMap(({ node, words }) => {
      const [word = '', state = '', data] = words
      if (word === fileWord(project)) return []
      return {
        node,
        service: word.slice(prefix.length),
        state: this.#isHostGone(node) ? 'host-down' : state,
        hasData: data === dataWord,
        ...parseStanding(words),
      }
    })
  }

  /** Lists the file of each host that has the project, also of those that are down. */
  fileDigestsOf(project: string): { node: NodeId; digest: string; services: string[] }[] {
    return Array.from(this.#linesWith(fileWord(project)), ({ node, words }) => ({
      node,
      digest: words.find((word) => word.startsWith('~'))?.slice(1) ?? '',
      services: words[1]?.split(';') ?? [],
    }))
  }

  /** Lists each version of a project's file once, without the hosts that are down. */
  filesOf(project: string): PublishedFile[] {
    const lines = [...this.#linesWith(fileWord(project))].filter(
      ({ node }) => !this.#isHostGone(node),
    )
    return Array.from(
      Map.groupBy(lines, ({ words: [, digests = ''] }) => digests),
      ([digests, all]) => ({
        nodes: all.map(({ node }) => node),
        networks: new Map(digests.split(';').map((each) => each.split('=', 2) as [string, string])),
      }),
    )
  }

  /**
   * Finds who has made a network internal. A member may only have learned that from another project, so it counts only
   * if its host publishes no file for it.
   */
  definersOfInternal(network: string): { node: NodeId; project: string }[] {
    const hasFile = (node: NodeId, project: string) =>
      this.index
        .pagesContaining(fileWord(project))
        .some((page) => this.index.pageById(page)?.node === node)
    return [...this.#linesWith(internalWord(network))].flatMap(({ node, words }) => {
      const [first = '', project = ''] = words
      if (first.endsWith(':*')) return { node, project: first.slice(0, -':*'.length) }
      return hasFile(node, project) ? [] : { node, project }
    })
  }

  /** Finds the running hosts whose services have labels for a program. */
  nodesWithLabelsFor(reader: string): NodeId[] {
    const nodes = Array.from(this.#linesWith(labelledWord(reader)), ({ node }) => node)
    return nodes.filter((node) => !this.#isHostGone(node))
  }

  *#linesWith(word: string): Generator<{ node: NodeId; words: string[] }> {
    for (const id of this.index.pagesContaining(word)) {
      const page = this.index.pageById(id)
      if (!page) continue
      for (const line of splitPageIntoLines(page.text))
        if (line.includes(word) && searchKeysIn(line).includes(word))
          yield { node: page.node, words: line.split(' ') }
    }
  }

  #isHostGone(node: NodeId): boolean {
    return isHostGone(this.#base.liveness.stateOf(node))
  }
}

/** The keys are each line's `projectWord` and `fileWord`, and the words that begin with `!` or `#`. */
const searchKeysIn = (text: string): string[] => [
  ...(text.match(/^[^ :\n]*:(?=[^/\n]*$)/gm) ?? []),
  ...(text.match(/^[^ :\n]*:\*|(?<= )[!#][^ \n]*/gm) ?? []),
]
