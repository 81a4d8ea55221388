/**
 * Finds other projects that have the same DNS name as a project on this host. A lookup of that name may return the
 * wrong project's container, whose policy then rejects the caller.
 */

import type { InvertedIndex, PageId } from '../../../../../core/lists/inverted-index.ts'
import { type LineDiff, splitPageIntoLines } from '../../../../../core/lists/pages.ts'
import { decodeProjectNameForDisplay } from './encoded-names.ts'
import { isEncodedProjectName, parseProjectMember } from './member-list.ts'

export interface NameCollision {
  readonly name: string
  readonly projects: readonly string[]
}

/** A DNS name, and a project that uses it. */
type DnsNameUse = readonly [word: string, project: string]

export class NameCollisionDetector {
  readonly #index: InvertedIndex
  readonly #stalePages = new Set<PageId>()
  /** Counts this host's containers: DNS name → project that uses the name → number of containers. */
  readonly #localNameCounts = new Map<string, Map<string, number>>()
  /**
   * The remote projects that use the same DNS name as a local project, keyed by the page (chunk) of the container list
   * that mentions them. When a page changes, only its own entry is recomputed.
   */
  readonly #collisionsByPage = new Map<PageId, readonly DnsNameUse[]>()

  constructor(index: InvertedIndex) {
    this.#index = index
  }

  markPagesStale(pageIds: readonly PageId[]): void {
    for (const place of pageIds) this.#stalePages.add(place)
  }

  applyLocalChanges({ added, removed }: LineDiff): void {
    for (const holding of added.flatMap(dnsNameUsesInLine)) this.#adjustCount(holding, 1)
    for (const holding of removed.flatMap(dnsNameUsesInLine)) this.#adjustCount(holding, -1)
  }

  findCollisions(): NameCollision[] {
    for (const place of this.#stalePages) {
      const rivals = this.#localNameCounts.size > 0 ? this.#findCollisionsOnPage(place) : []
      if (rivals.length > 0) this.#collisionsByPage.set(place, rivals)
      else this.#collisionsByPage.delete(place)
    }
    this.#stalePages.clear()
    const byWord = Map.groupBy([...this.#collisionsByPage.values()].flat().sort(), ([word]) => word)
    return [...byWord].map(([word, rivals]) => {
      const own = this.#localNameCounts.get(word)?.keys() ?? []
      const words = new Set([...own, ...rivals.map(([, project]) => project)])
      return {
        name: word.replace(/^@/, ''),
        projects: [...words].sort().map(decodeProjectNameForDisplay),
      }
    })
  }

  #adjustCount([word, project]: DnsNameUse, by: 1 | -1): void {
    const projects = this.#localNameCounts.get(word) ?? new Map<string, number>()
    const count = (projects.get(project) ?? 0) + by
    if (count === 0 || !projects.has(project))
      this.markPagesStale(this.#index.pagesContaining(word))
    if (count > 0) projects.set(project, count)
    else projects.delete(project)
    if (projects.size > 0) this.#localNameCounts.set(word, projects)
    else this.#localNameCounts.delete(word)
  }

  #findCollisionsOnPage(place: PageId): DnsNameUse[] {
    return splitPageIntoLines(this.#index.pageById(place)?.text ?? '').flatMap((line) => {
      const { exactNames, dnsNames } = parseProjectMember(line)
      const project = exactNames.find(isEncodedProjectName)
      const isRival = (word: string) => {
        const own = this.#localNameCounts.get(word)
        return own !== undefined && (own.size > 1 || !own.has(project ?? ''))
      }
      return project ? dnsNames.filter(isRival).map((word): DnsNameUse => [word, project]) : []
    })
  }
}

/**
 * Parses a line that describes one container, and returns `[DNS name, project]` pairs. Normally the only pair is for
 * the project's own DNS name. If the project has no DNS name, there is a pair for each of the container's DNS names.
 */
function dnsNameUsesInLine(line: string): DnsNameUse[] {
  const { exactNames, dnsNames } = parseProjectMember(line)
  const project = exactNames.find(isEncodedProjectName)
  const word = dnsNames.find(isEncodedProjectName)
  return project ? (word ? [word] : dnsNames).map((each) => [each, project]) : []
}
