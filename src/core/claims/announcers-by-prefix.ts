/** Indexes the nodes that announce each extra prefix. */

import type { Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { NodeId } from '../records/record.ts'

export interface AnnouncedPrefix {
  readonly prefix: Prefix
  readonly nodes: Set<NodeId>
}

export class AnnouncersByPrefix {
  readonly #announced = new PrefixTrie<AnnouncedPrefix>()

  announcersOf(prefix: Prefix): ReadonlySet<NodeId> {
    return this.#announced.get(prefix)?.nodes ?? noNodes
  }

  enclosingAnnouncements(prefix: Prefix): AnnouncedPrefix[] {
    return [...this.#announced.valuesContaining(prefix)].filter(
      (each) => each.prefix.text !== prefix.text,
    )
  }

  overlapping(prefix: Prefix): Prefix[] {
    return [...this.#announced.overlapping(prefix)].map((each) => each.prefix)
  }

  update(
    origin: NodeId,
    change: { before: readonly Prefix[]; after: readonly Prefix[] },
  ): readonly Prefix[] {
    for (const prefix of change.before) {
      const nodes = this.#announced.get(prefix)?.nodes
      nodes?.delete(origin)
      if (nodes?.size === 0) this.#announced.delete(prefix)
    }
    for (const prefix of change.after) {
      const announced = this.#announced.get(prefix) ?? { prefix, nodes: new Set() }
      announced.nodes.add(origin)
      this.#announced.set(prefix, announced)
    }
    return [...change.before, ...change.after]
  }
}

const noNodes: ReadonlySet<NodeId> = new Set()
