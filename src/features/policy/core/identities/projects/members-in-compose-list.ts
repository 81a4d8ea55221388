/**
 * Finds the members of declared networks on a node that publishes no members, because it does not isolate. Its Compose
 * services still belong to their networks, and its list of those says which:
 *
 *     10.48.0.2,fd00::2 shop !shop_back shop_back/db shop_back/shop-db-1
 */

import { type PagedList, splitPageIntoLines } from '../../../../../core/lists/pages.ts'
import { encodeNetworkName } from './encoded-names.ts'

/** Returns the list in the format of member-list.ts, with each container's networks and nothing else. */
export const membersInComposeList = (list: PagedList): PagedList => ({
  ...list,
  pages: list.pages.map((page) => splitPageIntoLines(page).flatMap(toMemberLine).join('\n')),
})

function toMemberLine(line: string): string[] {
  const [addresses, , ...words] = line.split(' ')
  const networks = new Set(words.flatMap((word) => /^([^/]+)\//.exec(word)?.[1] ?? []))
  const encoded = [...networks].map((name) => encodeNetworkName(decodeOrKeep(name)))
  return encoded.length > 0 ? [[addresses, ...encoded].join(' ')] : []
}

function decodeOrKeep(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}
