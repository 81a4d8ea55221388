/** Finds the projects that DNS cannot tell from one of this host's. A lookup may then give a container that admits nobody. */

import type { Lease } from '../../../core/addresses/lease.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { dnsProjectWord, isExact, linesIn, membersIn } from './member-list.ts'
import { projectText, projectWord } from './member-words.ts'

export interface Collision {
  readonly name: string
  readonly projects: readonly string[]
}

/** A DNS word, and a project that has it. */
type Holding = readonly [word: string, project: string]

export class NameCollisions {
  readonly #lists = new Map<NodeId, string>()
  readonly #stale = new Set<NodeId>()
  /** One of this host's projects for each of their DNS words. */
  #own = new Map<string, string>()
  /** The nodes that have other projects under those words. */
  readonly #rivals = new Map<NodeId, readonly Holding[]>()

  update(node: NodeId, list = ''): void {
    if (list === (this.#lists.get(node) ?? '')) return
    if (list === '') this.#lists.delete(node)
    else this.#lists.set(node, list)
    this.#stale.add(node)
  }

  leased(leases: readonly Lease[]): void {
    const own = new Map(leases.flatMap(holdingsOf).sort())
    const words = new Set([...own.keys(), ...this.#own.keys()])
    const starts = [...words].flatMap((word) =>
      own.get(word) === this.#own.get(word) ? [] : `\n${word} `,
    )
    this.#own = own
    if (starts.length === 0) return
    for (const [node, list] of this.#lists)
      if (starts.some((start) => list.includes(start))) this.#stale.add(node)
  }

  all(): Collision[] {
    for (const node of this.#stale) {
      const rivals = this.#rivalsIn(this.#lists.get(node) ?? '')
      if (rivals.length > 0) this.#rivals.set(node, rivals)
      else this.#rivals.delete(node)
    }
    this.#stale.clear()
    const byWord = Map.groupBy([...this.#rivals.values()].flat().sort(), ([word]) => word)
    return [...byWord].map(([word, rivals]) => {
      const words = new Set([this.#own.get(word) ?? '', ...rivals.map(([, project]) => project)])
      return { name: word.replace(/^@/, ''), projects: [...words].sort().map(projectText) }
    })
  }

  #rivalsIn(list: string): Holding[] {
    const lines = isExact(list) ? linesIn(list, (word) => this.#own.has(word)) : []
    if (lines.length === 0) return []
    const projects = new Map(
      membersIn(list, (word) => word.startsWith('@')).flatMap(([project, addresses]) =>
        addresses.map(({ text }) => [text, project] as const),
      ),
    )
    return lines.flatMap(([word, addresses]) =>
      [...new Set(addresses.flatMap(({ text }) => projects.get(text) ?? []))]
        .filter((project) => project !== this.#own.get(word))
        .map((project): Holding => [word, project]),
    )
  }
}

/** A project without a Latin letter or digit has no DNS name, so its services' own names can collide. */
function holdingsOf(lease: Lease): Holding[] {
  const [project, word] = [projectWord(lease.workload ?? {}), dnsProjectWord(lease)]
  const words = word ? [word] : (lease.naming?.names ?? [])
  return project ? words.map((each) => [each, project]) : []
}
