/** Reads the replicated lists that a test host has stored. */

import { allLines, emptyList } from '../../../src/core/lists/pages.ts'
import type { TestHost } from '../agent/harness.ts'

/** Returns the lines of `origin`'s list, as `host` has stored them. */
export function storedLines(host: TestHost, origin: TestHost, name: string): string[] {
  const stored = host.stored.lists?.find(({ node }) => node === origin.node.id)
  return allLines(new Map(stored?.lists).get(name) ?? emptyList).sort()
}
