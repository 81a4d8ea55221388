/** Knows the containers of the cluster to which no name may lead, because another copy of their service has replaced them. */

import type { Address } from '../../../core/ip/address.ts'
import { diffPagedLists, type PagedList } from '../../../core/lists/pages.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { supersededAmong } from './copies.ts'
import type { Directory, Placement } from './directory.ts'
import { dataWord, projectOfServiceLine } from './list.ts'

export class SupersededCopies {
  readonly #directory: Directory
  /** Only projects with a superseded copy are here, so that a lookup usually costs nothing. */
  readonly #byProject = new Map<string, readonly Placement[]>()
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
    for (const project of this.#byProject.keys()) this.#staleProjects.add(project)
  }

  get nodes(): NodeId[] {
    return [...this.#all.values()].flat().map(({ node }) => node)
  }

  in(project: string): readonly Placement[] {
    return this.#all.get(project) ?? []
  }

  has(address: Address): boolean {
    const member = this.#all.size > 0 ? this.#directory.memberAt(address) : undefined
    return (
      member !== undefined &&
      this.in(member.project).some(
        ({ node, service }) => node === member.node && member.isNamed(service),
      )
    )
  }

  get #all(): ReadonlyMap<string, readonly Placement[]> {
    for (const project of this.#staleProjects) {
      const byService = Map.groupBy(this.#directory.placementsIn(project), (each) => each.service)
      const superseded = [...byService.values()].flatMap(supersededAmong)
      if (superseded.length > 0) this.#byProject.set(project, superseded)
      else this.#byProject.delete(project)
    }
    this.#staleProjects.clear()
    return this.#byProject
  }
}
