/** Tests that only the kernel's own refusal names a module. test/e2e/missing-modules.ts has a kernel that lacks them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { explainMissingModules } from '../../../src/adapters/firewall/missing-modules.ts'
import { masqueradeTable } from '../../../src/core/kernel/tables/masquerade.ts'

import { rerunInNamespace } from '../netlink/in-namespace.ts'

await rerunInNamespace(import.meta.url)

const contents = () =>
  masqueradeTable.contents({ sources: [], inside: [], bridge: '', probePort: 7871 })

test('an error stays as it is on a kernel that has the modules', async () => {
  const error = 'nft -f -: Error: Could not process rule: No such file or directory'
  assert.equal(await explainMissingModules(error, contents), error)
})

test("iptables' warning names both modules that it can mean", async () => {
  const error = 'Warning: Extension comment revision 0 not supported, missing kernel module?'
  assert.match(
    await explainMissingModules(error, () => undefined),
    /lacks the module nft_compat or xt_comment$/,
  )
})
