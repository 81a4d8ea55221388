/** Holds the name lists of all nodes, and knows which of them may contain a name. */

import type { NodeId } from '../../../core/records/record.ts'
import { wordsIn } from './name-list.ts'

export class Directory {
  readonly #lists = new Map<NodeId, string>()
  /** By the hash of a name. The name itself would keep an outdated list in memory, of which it is a slice. */
  readonly #nodes = new Map<number, NodeId | readonly NodeId[]>()

  get lists(): ReadonlyMap<NodeId, string> {
    return this.#lists
  }

  /** An empty list removes the node. */
  update(node: NodeId, list: string): void {
    const before = this.#lists.get(node) ?? ''
    if (list === '') this.#lists.delete(node)
    else this.#lists.set(node, list)
    if (list === before) return
    const gone = hashesIn(before)
    for (const hash of hashesIn(list)) {
      if (!gone.delete(hash)) this.#set(hash, [...this.#at(hash), node])
    }
    for (const hash of gone) {
      const others = this.#at(hash).filter((each) => each !== node)
      this.#set(hash, others)
    }
  }

  /** Includes every node that has the name or one below it, and rarely another. */
  candidates(name: string): readonly NodeId[] {
    return this.#at(hashOf(name))
  }

  #at(hash: number): readonly NodeId[] {
    const found = this.#nodes.get(hash) ?? []
    return typeof found === 'string' ? [found] : found
  }

  #set(hash: number, nodes: readonly NodeId[]): void {
    const [first, second] = nodes
    if (first === undefined) this.#nodes.delete(hash)
    else this.#nodes.set(hash, second === undefined ? first : nodes)
  }
}

const hashesIn = (list: string): Set<number> => new Set(wordsIn(list).map(hashOf))

/** FNV-1a, cut to an integer that V8 stores without an object. */
function hashOf(name: string): number {
  let hash = 0x811c9dc5
  for (let at = 0; at < name.length; at += 1)
    hash = Math.imul(hash ^ name.charCodeAt(at), 0x1000193)
  return hash >> 1
}
