/** Tests that resolv.conf is read as the C library reads it. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseResolvConf } from '../../../src/features/names/resolv-conf.ts'

it('takes all resolvers and the last search list, and skips comments', () => {
  const lines = [
    '# nameserver 192.0.2.9',
    'domain old.test',
    'nameserver\t192.0.2.1 # first',
    'nameserver',
    'search a.test  b.test ; why',
    'nameserver fe80::1%eth0',
  ]
  assert.deepEqual(parseResolvConf(lines.join('\r\n')), {
    nameservers: ['192.0.2.1', 'fe80::1%eth0'],
    search: ['a.test', 'b.test'],
  })
  assert.deepEqual(parseResolvConf('search .').search, [])
})
