/** Tests with the real nft that listing a table does not depend on the size of its sets. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { runListing } from '../../../src/adapters/firewall/nft-listing.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'

const bans = Array.from({ length: 20_000 }, (_, at) => `20.${at >> 8}.${at & 255}.1`)

const ruleset = `table inet own {
  set banned { type ipv4_addr; flags interval; elements = { ${bans} }; }
  set staff { type ipv4_addr; elements = { 192.0.2.7 }; }
  chain routed { type filter hook forward priority 0; ip saddr @staff accept; ip saddr @banned drop; }
}
table inet other { chain unrelated { counter; }; }
`

if (await rerunInNamespace(import.meta.url))
  test('a table is listed with its rules and small sets, but without a large set', async () => {
    execFileSync('sh', ['-c', 'cat | nft -f -'], { input: ruleset })
    const command = ['nft', '--json', 'list', 'table', 'inet', 'own'] as const
    const listing = await runListing(command, 10_000)
    assert.match(listing, /"@banned".*"192\.0\.2\.7"/)
    assert.doesNotMatch(listing, /20\.0\.0\.1|unrelated/)
    assert.doesNotMatch(await runListing([...command, '--terse']), /192\.0\.2\.7/)
  })
