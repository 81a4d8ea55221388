/** Tests the activity table with real packets: nft writes it, and netlink reads it. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { parsePrefixOrThrow } from '../../../simulations/parse-or-throw.ts'
import { ManagedNftTable } from '../../../src/adapters/firewall/managed-nft-table.ts'
import { TrafficActivityReader } from '../../../src/adapters/netlink/traffic-activity-reader.ts'
import { trafficActivityTable } from '../../../src/core/kernel/tables/activity.ts'
import { rerunInNamespace } from './in-namespace.ts'

const probePort = 7_871
const contents = trafficActivityTable.contents({
  bridge: 'starling0',
  probePort,
  groups: [
    { within: [parsePrefixOrThrow('172.16.0.0/12')], length: 22 },
    { within: ['192.168.1.0/24', '192.168.7.0/24'].map(parsePrefixOrThrow), length: 24 },
    { within: [parsePrefixOrThrow('fd00:10::/48')], length: 64 },
  ],
})

/** Resolves once the datagram has arrived. */
async function send(from: string, to: string, port = 9_000): Promise<void> {
  const type = from.includes(':') ? 'udp6' : 'udp4'
  for (const own of [from, to])
    execFileSync('ip', [
      'address',
      'replace',
      own,
      'dev',
      'lo',
      ...(type === 'udp6' ? ['nodad'] : []),
    ])
  await until(`${to} is local`, () => /^local/.test(`${execFileSync('ip', ['route', 'get', to])}`))
  await using receiver = createSocket(type).bind(port, to)
  await once(receiver, 'listening')
  await using sender = createSocket(type).bind(port, from)
  sender.send('hello', port, to)
  await once(receiver, 'message')
}

if (await rerunInNamespace(import.meta.url)) {
  test('the kernel collects subnets and announced prefixes, but no probes, and forgets them', async (t) => {
    execFileSync('ip', ['link', 'set', 'lo', 'up'])
    const reader = new TrafficActivityReader(83)
    t.after(() => reader.close())
    await assert.rejects(reader.read([4]), /ENOENT/)
    const table = new ManagedNftTable(['inet starling-paths'])
    await table.reconcile(contents)
    const seen = new Set<string>()
    for (const [from, to, port] of [
      ['172.16.5.9', '172.16.11.3'],
      ['172.17.0.1', '172.18.0.1', probePort],
      ['192.168.2.5', '192.168.7.200'],
      ['fd00:10:0:1::9', 'fd00:10:0:2::9'],
    ] as const) {
      await send(from, to, port)
      for (const [set, all] of Object.entries(await reader.read([4, 6])))
        for (const { text } of all) seen.add(`${set} ${text}`)
    }
    assert.deepEqual([...seen].sort(), [
      ...['heard 172.16.4.0', 'heard fd00:10:0:1::'],
      ...['sent 172.16.8.0', 'sent 192.168.7.0', 'sent fd00:10:0:2::'],
    ])
    await until('all have expired', async () => (await reader.read([4, 6])).sent.length === 0)
  })
}
