/** Tests the activity table with real packets: nft writes it, and netlink reads it. */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { parsePrefixOrThrow } from '../../../simulations/parse-or-throw.ts'
import { ManagedNftTable } from '../../../src/adapters/firewall/managed-nft-table.ts'
import { TrafficActivityReader } from '../../../src/adapters/netlink/traffic-activity-reader.ts'
import { trafficActivityTable } from '../../../src/core/kernel/tables/activity.ts'
import { rerunInNamespace } from './in-namespace.ts'

const probePort = 7_871
const config = {
  bridge: 'starling0',
  probePort,
  groups: [
    { within: [parsePrefixOrThrow('172.16.0.0/12')], length: 22 },
    { within: ['192.168.1.0/24', '192.168.7.0/24'].map(parsePrefixOrThrow), length: 24 },
    { within: [parsePrefixOrThrow('fd00:10::/48')], length: 64 },
  ],
}

const sh = (script: string, pid = process.pid): unknown =>
  execFileSync('nsenter', ['--net', '--target', `${pid}`, 'sh', '-ec', script])

/** Returns a process in another namespace. This host forwards its packets back to it, where they end. */
async function startNeighbour(t: TestContext): Promise<number> {
  const child = spawn('unshare', ['--net', 'sh', '-c', 'echo; exec cat'])
  t.after(() => child.kill())
  await once(child.stdout, 'data')
  const { pid = 0 } = child
  sh(`ip link add eth0 up type veth peer name eth0 netns ${pid}
    sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1`)
  for (const [own, other, place] of [
    [2, 1, pid],
    [1, 2, process.pid],
  ])
    sh(
      `ip link set eth0 address 02:00:00:00:00:0${own} up; ip link set lo up
      ip address add 10.0.0.${own}/24 dev eth0; ip address add fd00::${own}/64 dev eth0 nodad
      for hop in 10.0.0.${other} fd00::${other}; do
        ip neighbour add $hop lladdr 02:00:00:00:00:0${other} dev eth0; ip route add default via $hop
      done`,
      place,
    )
  return pid
}

function send(
  pid: number,
  { from, to, port = 9_000 }: { from: string; to: string; port?: number },
): void {
  const isIpv6 = from.includes(':')
  const script = `const socket = dgram.createSocket('udp${isIpv6 ? 6 : 4}')
    socket.bind(${port}, '${from}', () => socket.send('hello', ${port}, '${to}', () => socket.close()))`
  sh(
    `ip address replace ${from} dev lo ${isIpv6 ? 'nodad' : ''}; ${process.execPath} -e "${script}"`,
    pid,
  )
}

if (await rerunInNamespace(import.meta.url)) {
  test('the kernel collects subnets and announced prefixes, but no probes, and forgets them', async (t) => {
    const neighbour = await startNeighbour(t)
    const reader = new TrafficActivityReader(83)
    t.after(() => reader.close())
    await assert.rejects(reader.read([4]), /ENOENT/)
    await new ManagedNftTable(['inet starling-paths']).reconcile(
      trafficActivityTable.contents(config),
    )
    const seen = new Set<string>()
    for (const [pid, packet] of [
      [neighbour, { from: '172.16.5.9', to: '172.16.11.3' }],
      [neighbour, { from: '172.17.0.1', to: '172.18.0.1', port: probePort }],
      [neighbour, { from: '192.168.2.5', to: '192.168.7.200' }],
      [neighbour, { from: 'fd00:10:0:1::9', to: 'fd00:10:0:2::9' }],
      [process.pid, { from: '10.0.0.1', to: '172.19.0.1', port: probePort }],
      [process.pid, { from: '10.0.0.1', to: '172.20.1.1' }],
    ] as const) {
      send(pid, packet)
      for (const [set, all] of Object.entries(await reader.read([4, 6])))
        for (const { text } of all) seen.add(`${set} ${text}`)
    }
    assert.deepEqual([...seen].sort(), [
      ...['heard 172.16.4.0', 'heard fd00:10:0:1::'],
      ...['sent 172.16.8.0', 'sent 172.20.0.0', 'sent 192.168.7.0', 'sent fd00:10:0:2::'],
    ])
    await until('all have expired', async () => (await reader.read([4, 6])).sent.length === 0)
  })
}
