/**
 * Tells a node whether any other admits one of its containers by name or address. Such a container has rights that its
 * neighbours could steal, so its node needs rules even if it isolates nothing itself.
 *
 * Each line of the list is a search key of member-list.ts, or `*` if a label names an address in the pool.
 */

import type { Base } from '../../../../../core/agent/feature-state-machine.ts'
import { InvertedIndex } from '../../../../../core/lists/inverted-index.ts'
import { type PagedList, splitPageIntoLines } from '../../../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../../../core/lists/published-container-list.ts'
import { admittedListName } from '../../fields.ts'
import { extractSearchKeys } from './member-list.ts'

export const anyContainerKey = '*'

export class AdmittedNames {
  readonly #index = new InvertedIndex(splitPageIntoLines)
  readonly #list: PublishedContainerList
  #last: { readonly members: PagedList; readonly isIncluded: boolean } | undefined

  constructor(base: Base, onChange: () => void) {
    this.#list = base.lists.openOwnList(admittedListName)
    base.lists.subscribe(admittedListName, ({ node, after }) => {
      this.#index.update(node, after)
      this.#last = undefined
      onChange()
    })
  }

  publish(keys: readonly string[]): void {
    this.#list.set(keys)
    this.#list.publish('normal')
  }

  includesAnyOf(members: PagedList): boolean {
    if (this.#last?.members !== members) this.#last = { members, isIncluded: this.#search(members) }
    return this.#last.isIncluded
  }

  #search(members: PagedList): boolean {
    if (members.size === 0 || [...this.#index.nodes].length === 0) return false
    const keys = [anyContainerKey, ...members.pages.flatMap(extractSearchKeys)]
    return keys.some((key) => this.#index.pagesContaining(key).length > 0)
  }
}
