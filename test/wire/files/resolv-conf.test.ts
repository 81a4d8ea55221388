/** Tests that resolv.conf is read as the C library reads it. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseResolvConf, parseResolverOptions } from '../../../src/wire/files/resolv-conf.ts'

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
    options: [],
  })
  assert.deepEqual(parseResolvConf('search .').search, [])
})

for (const [text, options] of [
  ['options edns0 use-vc timeout:7', { isTcpOnly: true, timeoutMs: 7_000 }],
  ['options timeout:2 use-vc\noptions timeout:3', { isTcpOnly: true, timeoutMs: 3_000 }],
  ['options timeout:99', { timeoutMs: 30_000 }],
  ['options timeout:0', { timeoutMs: 1_000 }],
  ['options timeout:soon', { timeoutMs: 1_000 }],
  ['search use-vc\n# options timeout:9', {}],
] as const) {
  it(`reads ${JSON.stringify(text)}`, () =>
    assert.deepEqual(parseResolverOptions(parseResolvConf(text).options), options))
}
