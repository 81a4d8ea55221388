/** Tests labels as people type them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pickStarlingLabels } from '../../../../../../src/core/addresses/workload.ts'
import { formatPorts } from '../../../../../../src/features/policy/core/allowed/network-policy.ts'
import { parsePolicyLabels } from '../../../../../../src/features/policy/core/identities/projects/labels.ts'
import { fc } from '../../../../../seed.ts'

function read(value: string, key = 'starling.allow'): string {
  const labels = parsePolicyLabels(pickStarlingLabels([[key, value]]))
  if ('mistake' in labels) return labels.mistake
  const entries = labels.allowed?.map(({ client, ports }) =>
    `${typeof client === 'string' ? client : client.text} ${formatPorts(ports)}`.trim(),
  )
  return entries?.join('; ') ?? `open ${labels.routes.map(({ text }) => text)}`
}

const understood = [
  ['backup.ops:5432, 10.0.1.0/24:5432', 'backup.ops 5432/tcp; 10.0.1.0/24 5432/tcp'],
  ['  Backup.OPS : 5432 / TCP ,', 'Backup.OPS 5432/tcp'],
  ['касса:80,443/UDP, shop-, DB.Starling.Internal', 'касса 80/tcp, 443/udp; shop-; DB'],
  ['ops\nblog;\twiki,,', 'ops; blog; wiki'],
  ['ops:53/udp, 8000 - 8100,9/sctp web', 'ops 53/udp, 8000-8100/tcp, 9/sctp; web'],
  ['"ops:80, shop_web_1"', 'ops 80/tcp; shop_web_1'],
  ['["ops:80", "blog"]', 'ops 80/tcp; blog'],
  ['“ops:8000–8100”', 'ops 8000-8100/tcp'],
  ['db.shop.starling.internal.:80', 'db.shop 80/tcp'],
  ['*:80 10.0.1.7 10.0.1.8:22', '* 80/tcp; 10.0.1.7/32; 10.0.1.8/32 22/tcp'],
  [
    'FD00::/64:22, [fd00::7]:22, fd00::8, ::/0',
    'fd00::/64 22/tcp; fd00::7/128 22/tcp; fd00::8/128; ::/0',
  ],
  ['', ''],
] as const

for (const [value, expected] of understood)
  test(`${JSON.stringify(value)} is understood`, () => assert.equal(read(value), expected))

const mistakes = [
  ['5432', /"5432": a port needs a caller/],
  ['ops 5432', /"5432": a port needs a caller/],
  [':5432', /write a container/],
  ['ops:', /write a port such as/],
  ['ops:postgres', /"ops:postgres": write a port such as/],
  ['ops:0', /from 1 to 65535/],
  ['ops:80, 65536', /"65536": ports go from 1/],
  ['ops:90-80', /the lower port first/],
  ['ops:80/icmp', /write a port such as/],
  ['10.0.1.7/24', /write 10.0.1.0\/24 for the network, or 10.0.1.7 alone/],
  ['10.0.1:80', /write an address or a prefix/],
  ['*.ops', /write a container/],
  ['ops } flush ruleset', /"}": write a container/],
  ['a,'.repeat(257), /more than 256 entries/],
] as const

for (const [value, expected] of mistakes)
  test(`${JSON.stringify(value.slice(0, 20))} is a mistake`, () =>
    assert.match(read(value), expected))

test('only keys that begin with starling. count, in any case', () => {
  assert.equal(read('ops', ' Starling.Allow'), 'ops')
  assert.equal(read('ops', 'traefik.allow'), 'open ')
  assert.equal(read('10.8.0.0/24', 'starling.routes'), 'open 10.8.0.0/24')
  assert.match(read('ops', 'starling.alow'), /starling.alow is unknown/)
})

test('no text makes it throw', () => {
  const text = fc.string({ unit: fc.constantFrom(...'ab01:/-,. []"*\n') })
  fc.assert(
    fc.property(text, (value) => typeof read(value) === 'string'),
    { numRuns: 2_000 },
  )
})
