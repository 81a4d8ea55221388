/** Reads a test host's stored copies of the container lists that nodes publish. */

import { allLinesOfList, emptyPagedList } from '../../../src/core/lists/pages.ts'
import type { TestHost } from '../agent/harness.ts'

/** Returns the lines of the list `name` that `origin` published, from the copy that `host` has stored. */
export function readStoredListLines(host: TestHost, origin: TestHost, name: string): string[] {
  const stored = host.stored.lists?.find(({ node }) => node === origin.node.id)
  return allLinesOfList(new Map(stored?.lists).get(name) ?? emptyPagedList).sort()
}
