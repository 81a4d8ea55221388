/** Tests that what cannot be read is not taken for absent. */

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { readSourceNatRules } from '../src/adapters/firewall/forward-policy/guest-bridges.ts'
import { findUnreadableRouterConfig } from '../src/adapters/firewall/forward-policy/host-settings.ts'
import { hasRule } from '../src/adapters/firewall/frontends/rules.ts'
import { dumpIptablesVariants } from '../src/adapters/firewall/iptables-variants.ts'
import { environmentForChildPrograms } from '../src/adapters/firewall/program.ts'
import { readStoredLockOuts } from '../src/adapters/store/store.ts'
import { loadOperatorKey } from '../src/cli/operator-key.ts'
import { loadConfig } from '../src/config/config.ts'
import { addEnforcement } from '../src/daemon/enforcement.ts'
import { settingsSchema } from './all-features.ts'
import { directoryWithUnreadable } from './unreadable-files.ts'

/** Puts programs that end with `exitCode` ahead of this machine's, so that no real firewall is asked. */
function withPrograms(t: TestContext, exitCode: number): void {
  const directory = directoryWithUnreadable(t)
  for (const name of ['iptables-save', 'nft', 'ufw'])
    writeFileSync(join(directory, name), `#!/bin/sh\nexit ${exitCode}\n`, { mode: 0o755 })
  t.mock.property(environmentForChildPrograms, 'PATH', directory)
}

test('a sysctl file may make the host a router', (t) => {
  assert.equal(findUnreadableRouterConfig(directoryWithUnreadable(t)), undefined)
  const root = directoryWithUnreadable(t, 'etc/sysctl.conf')
  assert.equal(findUnreadableRouterConfig(root), join(root, 'etc/sysctl.conf'))
})

for (const exitCode of [0, 1])
  test(`the firewall's rules are known only if its program succeeds: exit code ${exitCode}`, async (t) => {
    withPrograms(t, exitCode)
    assert.equal((await readSourceNatRules('iptables')).isComplete, exitCode === 0)
    const answer = await hasRule({ kind: 'ufw', rule: 'allow 7871' }).catch(() => 'unknown')
    assert.equal(answer, exitCode === 0 ? false : 'unknown')
  })

test('legacy iptables may have tables', async () => {
  const { readError } = await dumpIptablesVariants(4, {
    read: async () => '',
    readLoadedTables: () => Promise.reject(new Error('permission denied')),
  })
  assert.equal(readError, 'permission denied')
})

test('the state may have lock-outs, also if it is damaged', (t) => {
  const directory = directoryWithUnreadable(t)
  assert.deepEqual(readStoredLockOuts(directory), [])
  writeFileSync(join(directory, 'own'), 'cut')
  assert.throws(() => readStoredLockOuts(directory), { code: 'damaged' })
  assert.throws(() => readStoredLockOuts(directoryWithUnreadable(t, 'own')), { code: 'unreadable' })
})

test('a staged setting may be in effect', async (t) => {
  const file = join(directoryWithUnreadable(t, 'starling.yaml.enforced'), 'starling.yaml')
  const start = (settings: string) => {
    writeFileSync(file, settings)
    const loaded = loadConfig({ schema: settingsSchema, args: ['--config', file], env: {} })
    const own = { entry: undefined, incarnation: 0, announced: [], gateways: [] }
    return addEnforcement(
      { own, known: [], leases: { leases: [], resting: [] } },
      loaded.ok ? loaded : assert.fail(),
      [],
    )
  }
  await start('isolate: projects')
  await assert.rejects(start('isolate: projects\nstaged: [isolate]'), /cannot read .*enforced/)
})

test('the operator is not told to make a second key', async (t) => {
  assert.match(String(await loadOperatorKey(directoryWithUnreadable(t, 'key'))), /^cannot read/)
})
