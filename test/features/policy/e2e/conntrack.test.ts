/** Tests what remains of a failure to clear the kernel's connection tracking. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'

const source = (path: string): string => new URL(`../../../../src/${path}`, import.meta.url).href

// The kernel refuses a process that is not root at the moment.
const prelude = `
  import { setImmediate } from 'node:timers/promises'
  import { parseAddress } from '${source('core/ip/address.ts')}'
  import { ConntrackCleaner } from '${source('features/policy/conntrack-cleaner.ts')}'
  const [four, six] = ['10.0.0.2', 'fd00::2'].map(parseAddress)
  const conntrack = new ConntrackCleaner([], { warn: console.error, onIdle() {} })`

const script = `${prelude}
  for (const [user, address] of [[65534, four], [0, six], [0, four]]) {
    process.seteuid(user)
    conntrack.removeEntries(address, 'all')
    while (conntrack.isBusy) await setImmediate()
    console.log([[six], [six, four]].map((each) => conntrack.errorOf(each) ? 'failed' : 'clear').join())
  }
  await conntrack.close()`

test('a failure is logged, and stays with its address until that address is cleared', async () => {
  const { stdout, stderr } = await runAllowingFailure([
    'unshare',
    '--net',
    process.execPath,
    '-e',
    script,
  ])
  assert.equal(stdout, 'clear,failed\nclear,failed\nclear,clear\n', stderr)
  assert.match(stderr, /^cannot end the old connections of 10\.0\.0\.2: .*EPERM/m)
})

test('removals for an address that is leased again and again do not pile up', async () => {
  const flood = `${prelude}
    process.seteuid(65534)
    for (let lease = 0; lease < 100; lease += 1) conntrack.removeEntries(four, 'all')
    while (conntrack.isBusy) await setImmediate()
    await conntrack.close()`
  const { stderr } = await runAllowingFailure(['unshare', '--net', process.execPath, '-e', flood])
  // The first removal may have passed a connection before the later leases came.
  assert.equal(stderr.match(/^cannot end/gm)?.length, 2, stderr)
})
