/** Tests that an agent without `dns` loads neither the server nor the index of names. */

import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'
import { it } from 'node:test'

it('the daemon imports none of it by itself', async () => {
  const loaded: string[] = []
  registerHooks({
    load(url, context, next) {
      loaded.push(url)
      return next(url, context)
    },
  })
  await import('../../../src/daemon/agent-command.ts')
  const ofNames = loaded.flatMap(
    (url) => /(?:adapters\/dns\/|\/names\/|dns-packet).*/.exec(url) ?? [],
  )
  // Leases have names in any case.
  assert.deepEqual(ofNames, ['/names/naming.ts'])
})
