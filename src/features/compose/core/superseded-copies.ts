/** Knows the containers of the cluster to which no name may lead, because another copy of their service has replaced them. */

import { diffPagedLists, type PagedList } from '../../../core/lists/pages.ts'
import type { SupersededCopy } from '../../offers.ts'
import { supersededAmong } from './copies.ts'
import type { Directory } from './directory.ts'
import { dataWord, projectOfServiceLine } from './list.ts'

export class SupersededCopies {
  readonly #directory: Directory
  #all: readonly SupersededCopy[] = []
  readonly #staleProjects = new Set<string>()

  constructor(directory: Directory) {
    this.#directory = directory
  }

  handleListChange(before: PagedList, after: PagedList): void {
    const { added, removed } = diffPagedLists(before, after)
    for (const line of [...added, ...removed])
      if (line.split(' ', 3)[2] === dataWord) this.#staleProjects.add(projectOfServiceLine(line))
  }

  /** Among copies of equal rank, one whose host runs is preferred. */
  handleLivenessChange(): void {
    for (const { project } of this.#all) this.#staleProjects.add(project)
  }

  get all(): readonly SupersededCopy[] {
    for (const project of this.#staleProjects) {
      const byService = Map.groupBy(this.#directory.placementsIn(project), (each) => each.service)
      const copies = [...byService.values()].flatMap(supersededAmong)
      const others = this.#all.filter((each) => each.project !== project)
      this.#all = [...others, ...copies.map(({ node, service }) => ({ node, project, service }))]
    }
    this.#staleProjects.clear()
    return this.#all
  }
}
