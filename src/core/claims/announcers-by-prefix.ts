/** Indexes the nodes that announce each extra prefix. */

import { outermostPrefixes, type Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { NodeId } from '../records/record.ts'
import { sortedIndexOf } from '../records/sorted-node-ids.ts'

export interface AnnouncedPrefix {
  readonly prefix: Prefix
  /**
   * In ascending order. The prefixes that only one node announces share their array. A longer one changes in place,
   * because thousands of nodes may announce one prefix, and each copy would stay until a full collection.
   */
  nodes: NodeId[]
}

export class AnnouncersByPrefix {
  readonly #announced = new PrefixTrie<AnnouncedPrefix>()
  /** Prefixes where the announcer with the lowest id has changed. It decides if nested ones are routed. */
  #changedEnclosers: PrefixTrie<Prefix> | undefined
  #walk: Iterator<Prefix> | undefined

  get hasInnerPrefixesToReview(): boolean {
    return this.#walk !== undefined || this.#changedEnclosers !== undefined
  }

  announcersOf(prefix: Prefix): readonly NodeId[] {
    return this.#announced.get(prefix)?.nodes ?? []
  }

  *enclosingAnnouncements(prefix: Prefix): Generator<AnnouncedPrefix> {
    for (const each of this.#announced.valuesContaining(prefix))
      if (each.prefix.length < prefix.length) yield each
  }

  overlapping(prefix: Prefix): Prefix[] {
    return [...this.#announced.overlapping(prefix)].map((each) => each.prefix)
  }

  update(origin: NodeId, change: { before: readonly Prefix[]; after: readonly Prefix[] }): void {
    for (const prefix of change.before) {
      const known = this.#announced.get(prefix)
      const place = sortedIndexOf(origin, known?.nodes ?? [])
      if (known?.nodes[place] !== origin) continue
      if (known.nodes.length === 1) this.#announced.delete(prefix)
      else known.nodes.splice(place, 1)
      if (place === 0) this.#markChanged(prefix)
    }
    const alone = [origin]
    for (const prefix of change.after) {
      const known = this.#announced.get(prefix)
      const place = sortedIndexOf(origin, known?.nodes ?? [])
      if (!known) this.#announced.set(prefix, { prefix, nodes: alone })
      else if (known.nodes[place] !== origin) {
        if (known.nodes.length === 1) known.nodes = [...known.nodes]
        known.nodes.splice(place, 0, origin)
      }
      if (place === 0) this.#markChanged(prefix)
    }
  }

  /**
   * Returns some of the prefixes that lie inside a changed one. One record can concern all prefixes of the cluster, so
   * they come in batches. Changes during a walk are handled by the next walk.
   */
  takeInnerPrefixesToReview(countMax: number): Prefix[] {
    const batch: Prefix[] = []
    while (batch.length < countMax && this.hasInnerPrefixesToReview) {
      this.#walk ??= this.#walkChangedEnclosers()
      const next = this.#walk.next()
      if (next.done) this.#walk = undefined
      else batch.push(next.value)
    }
    return batch
  }

  #markChanged(prefix: Prefix): void {
    const isCovered = this.#changedEnclosers?.valuesContaining(prefix).next().done === false
    if (isCovered || this.#prefixesInside(prefix).next().done) return
    this.#changedEnclosers ??= new PrefixTrie()
    this.#changedEnclosers.set(prefix, prefix)
  }

  *#walkChangedEnclosers(): Generator<Prefix> {
    const enclosers = outermostPrefixes([...(this.#changedEnclosers?.values() ?? [])])
    this.#changedEnclosers = undefined
    for (const encloser of enclosers) yield* this.#prefixesInside(encloser)
  }

  *#prefixesInside(encloser: Prefix): Generator<Prefix> {
    for (const { prefix } of this.#announced.valuesWithin(encloser))
      if (prefix.length > encloser.length) yield prefix
  }
}
