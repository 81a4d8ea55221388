/** Checks the manual's commands for removing the firewall rules against the tables that an agent can create. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { kernelTableNames } from '../../src/adapters/firewall/managed-nft-table.ts'
import { starlingNftTables } from '../all-features.ts'
import { readCodeBlockFromGuide } from '../runtimes/guide.ts'

test('the commands delete every table that outlives the agent', () => {
  const commands = readCodeBlockFromGuide('docs/reference/firewall.md', 'How long the rules stay')
  assert.deepEqual(
    [...commands.matchAll(/delete table (\w+ [\w-]+)/g)].map(([, name]) => name).sort(),
    starlingNftTables
      .filter(({ hasOwner }) => !hasOwner)
      .flatMap((table) => kernelTableNames('starling', table))
      .sort(),
  )
})
