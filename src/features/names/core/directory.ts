/** Holds the name lists of all nodes, with an index of where each name stands in them. */

import type { NodeId } from '../../../core/records/record.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'
import { wordsIn } from './name-list.ts'

export interface NameList {
  readonly node: NodeId
  readonly lines: string
}

/**
 * The slot of a list and the start of a line in it, as one integer, which V8 stores without an object. `anywhere`
 * stands for a name that is on several lines, or too far down.
 */
type Place = number
const placesPerList = 16_384
const anywhere = placesPerList - 1

export class Directory {
  readonly #slots = new Map<NodeId, number>()
  readonly #lists: (NameList | undefined)[] = []
  readonly #freeSlots: number[] = []
  /** By the hash of a name. The name itself would keep an outdated list in memory, of which it is a slice. */
  readonly #places = new Map<number, Place | Place[]>()

  get lists(): NameList[] {
    return this.#lists.filter((list) => list !== undefined)
  }

  listOf(node: NodeId): string {
    return this.#lists[this.#slots.get(node) ?? -1]?.lines ?? ''
  }

  /** An empty list removes the node. */
  update(node: NodeId, lines: string): void {
    const before = this.listOf(node)
    if (lines === '' && before === '') return
    const slot = this.#slots.get(node) ?? this.#freeSlots.pop() ?? this.#lists.length
    this.#lists[slot] = lines === '' ? undefined : { node, lines }
    if (lines === before) return
    if (lines !== '') this.#slots.set(node, slot)
    else if (this.#slots.delete(node)) this.#freeSlots.push(slot)
    const [old, fresh] = [placesIn(before, slot), placesIn(lines, slot)]
    for (const [hash, place] of old) if (fresh.get(hash) !== place) this.#remove(hash, place)
    for (const [hash, place] of fresh) if (old.get(hash) !== place) this.#add(hash, place)
  }

  /** Returns one place for every node that has the name or one below it, and rarely for another. */
  placesOf(name: string): readonly Place[] {
    const found = this.#places.get(hashOf(name)) ?? []
    return typeof found === 'number' ? [found] : found
  }

  /** Returns the part of a node's list in which to look for the name. */
  at(place: Place): NameList | undefined {
    const list = this.#lists[Math.floor(place / placesPerList)]
    const start = place % placesPerList
    if (!list || start === anywhere) return list
    const end = list.lines.indexOf('\n', start)
    return { node: list.node, lines: list.lines.slice(start, end < 0 ? undefined : end) }
  }

  #add(hash: number, place: Place): void {
    const found = this.#places.get(hash)
    if (typeof found === 'object') found.push(place)
    else this.#places.set(hash, found === undefined ? place : [found, place])
  }

  #remove(hash: number, place: Place): void {
    const found = this.#places.get(hash)
    if (typeof found === 'object' && found.length > 1) found.splice(found.indexOf(place), 1)
    else this.#places.delete(hash)
  }
}

function placesIn(lines: string, slot: number): Map<number, Place> {
  const places = new Map<number, Place>()
  let start = 0
  for (const line of lines.split('\n')) {
    for (const hash of wordsIn(line).map(hashOf))
      places.set(
        hash,
        slot * placesPerList + (places.has(hash) ? anywhere : Math.min(start, anywhere)),
      )
    start += line.length + 1
  }
  return places
}

/** Cut to an integer that V8 stores without an object. */
const hashOf = (name: string): number => fnv1a(name) >> 1
