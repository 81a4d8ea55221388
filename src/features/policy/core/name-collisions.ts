/**
 * Finds other projects that have the same DNS name as a project on this host. A lookup of that name may return the
 * wrong project's container, whose policy then rejects the caller.
 */

import { type LineDiff, splitPageIntoLines } from '../../../core/lists/pages.ts'
import type { ListPageId, ListPageSearchIndex } from '../../../core/lists/word-index.ts'
import { isEncodedProjectName, parseProjectMemberLine } from './member-list.ts'
import { decodeProjectNameForDisplay } from './member-tokens.ts'

export interface NameCollision {
  readonly name: string
  readonly projects: readonly string[]
}

/** A DNS name, and a project that uses it. */
type Holding = readonly [word: string, project: string]

export class NameCollisionDetector {
  readonly #index: ListPageSearchIndex
  readonly #stale = new Set<ListPageId>()
  /** Counts this host's containers: DNS name → project that uses the name → number of containers. */
  readonly #own = new Map<string, Map<string, number>>()
  /**
   * The projects on other hosts that use the same DNS name as a local project. Each key is the page (one chunk of a
   * host's container list) on which the projects were found.
   */
  readonly #rivals = new Map<ListPageId, readonly Holding[]>()

  constructor(index: ListPageSearchIndex) {
    this.#index = index
  }

  pagesChanged(places: readonly ListPageId[]): void {
    for (const place of places) this.#stale.add(place)
  }

  ownLinesChanged({ added, removed }: LineDiff): void {
    for (const holding of added.flatMap(holdingsOn)) this.#count(holding, 1)
    for (const holding of removed.flatMap(holdingsOn)) this.#count(holding, -1)
  }

  all(): NameCollision[] {
    for (const place of this.#stale) {
      const rivals = this.#own.size > 0 ? this.#rivalsOn(place) : []
      if (rivals.length > 0) this.#rivals.set(place, rivals)
      else this.#rivals.delete(place)
    }
    this.#stale.clear()
    const byWord = Map.groupBy([...this.#rivals.values()].flat().sort(), ([word]) => word)
    return [...byWord].map(([word, rivals]) => {
      const own = this.#own.get(word)?.keys() ?? []
      const words = new Set([...own, ...rivals.map(([, project]) => project)])
      return {
        name: word.replace(/^@/, ''),
        projects: [...words].sort().map(decodeProjectNameForDisplay),
      }
    })
  }

  #count([word, project]: Holding, by: 1 | -1): void {
    const projects = this.#own.get(word) ?? new Map<string, number>()
    const count = (projects.get(project) ?? 0) + by
    if (count === 0 || !projects.has(project)) this.pagesChanged(this.#index.placesOf(word))
    if (count > 0) projects.set(project, count)
    else projects.delete(project)
    if (projects.size > 0) this.#own.set(word, projects)
    else this.#own.delete(word)
  }

  #rivalsOn(place: ListPageId): Holding[] {
    return splitPageIntoLines(this.#index.at(place)?.text ?? '').flatMap((line) => {
      const { isExact, words, plain } = parseProjectMemberLine(line)
      const project = isExact ? words.find(isEncodedProjectName) : undefined
      const isRival = (word: string) => {
        const own = this.#own.get(word)
        return own !== undefined && (own.size > 1 || !own.has(project ?? ''))
      }
      return project ? plain.filter(isRival).map((word): Holding => [word, project]) : []
    })
  }
}

/**
 * Takes one container's line from a member list, and returns the DNS names that its project occupies. That is normally
 * just the project's domain. If the project's name has no Latin letter or digit, there is no domain, and the names of
 * its services are returned instead.
 */
function holdingsOn(line: string): Holding[] {
  const { words, plain } = parseProjectMemberLine(line)
  const project = words.find(isEncodedProjectName)
  const word = plain.find(isEncodedProjectName)
  return project ? (word ? [word] : plain).map((each) => [each, project]) : []
}
