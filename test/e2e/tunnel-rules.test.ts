/** Tests the tunnel's table with real packets: source NAT, connection tracking, and what explain and doctor print. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ip } from '../../simulations/lab/iproute.ts'
import { assertConnectedNetworksWin } from './announced-lan.ts'
import { runShellCommand, until, withLab } from './lab.ts'
import {
  canPing,
  type HostWithContainer,
  listenAndRecordSourceAddresses,
  openTcpConnections,
  sendUdpPacket,
  startHostPair,
} from './pair.ts'

const isUntracked = async ({ host }: HostWithContainer) =>
  (await runShellCommand(host, 'nft list table inet starling-tunnel')).includes('notrack')

const entries = async ({ host }: HostWithContainer, pattern: string) =>
  Number(await runShellCommand(host, `grep '${pattern}' /proc/net/nf_conntrack | wc -l`))

const underlays = [
  { family: 4, here: '10.1.0.71', there: '10.2.0.72', router: '10.1.0.1', foreign: '192.0.2.9' },
  { family: 6, here: 'fd00:1::71', there: 'fd00:2::72', router: 'fd00:1::1', foreign: 'fd99::9' },
] as const

for (const { family, here, there, router, foreign } of underlays) {
  test(`sources that a guard would drop are translated, over IPv${family}`, (t) =>
    withLab(`nat${family}`, async (lab) => {
      const [near, far] = await startHostPair(lab, { underlay: family })
      const own = near.at(family, 9)
      const gateway = near.at(family, 1)
      const target = far.at(family, 9)
      const explained = async (...ends: string[]) =>
        (await near.host.cli('explain', ...ends)).stdout
      const filter = (mode: number) =>
        Promise.all(
          lab.hosts.map((host) =>
            runShellCommand(host, `sysctl -w net.ipv4.conf.all.rp_filter=${mode}`),
          ),
        )
      await filter(1)

      await t.test("a container calls the far host's own address", async () => {
        using server = await listenAndRecordSourceAddresses(far.host)
        await openTcpConnections(near.container, there)
        assert.deepEqual(server.sources, [here])
        const text = await explained(own, there)
        assert.match(text, /is a host behind the tunnel/)
        assert.doesNotMatch(text, /drops/)
      })

      await t.test('the host and a client of a DNAT rule arrive as the gateway', async () => {
        using server = await listenAndRecordSourceAddresses(far.container)
        await openTcpConnections(near.host, target, { from: here })
        const program = family === 4 ? 'iptables' : 'ip6tables'
        await runShellCommand(
          near.host,
          `${program} -t nat -A PREROUTING -i eth0 -p tcp --dport 9000 -j DNAT --to ${target}`,
        )
        await openTcpConnections({ namespace: near.host.switch }, here)
        assert.deepEqual(server.sources, [gateway, gateway])
        assert.match(await explained(here, target), /with the gateway .*guard admits/s)
      })

      await t.test('spoofed sources are not laundered', async () => {
        await filter(0)
        using server = await listenAndRecordSourceAddresses(far.container)
        await ip(`-n ${near.host.switch} route add ${target} via ${here}`)
        for (const [namespace, from] of [
          [near.container.namespace, foreign],
          [near.host.switch, far.at(family, 20)],
        ] as const) {
          await ip(`-n ${namespace} addr add ${from} dev lo`)
          await sendUdpPacket({ namespace }, target, { from })
        }
        await sendUdpPacket(near.container, target, { from: own })
        await until('the honest packet arrives', () => server.sources.includes(own))
        assert.deepEqual(server.sources, [own])
      })

      await t.test("a container cannot send to the tunnel's port as its host", async () => {
        const rule = `${family === 4 ? 'iptables' : 'ip6tables'} -t raw`
        await runShellCommand(far.host, `${rule} -A PREROUTING -p udp --sport 5555`)
        for (const port of [4790, 4791])
          await sendUdpPacket(near.container, there, { from: own, fromPort: 5555, port })
        assert.match(await runShellCommand(far.host, `${rule} -vS PREROUTING`), /5555 -c 1 /)
      })

      await t.test('explain suggests --masquerade for the outside', async () => {
        assert.match(await explained(own, router), /--masquerade/)
      })

      await t.test('doctor takes nothing on the tunnel device for an overlap', async () => {
        await runShellCommand(near.host, `ip addr replace ${near.at(6, 1)}/128 dev starling-x`)
        assert.match((await near.host.cliInNamespace('doctor')).stdout, /ok +pool-overlap/)
      })
    }))

  test(`with --masquerade over IPv${family}`, (t) =>
    withLab(`untracked${family}`, async (lab) => {
      const [near, far] = await startHostPair(lab, { underlay: family, options: ['--masquerade'] })

      await t.test("probes keep their source, and a container's packets do not", async () => {
        using server = await listenAndRecordSourceAddresses(far.host)
        const expected = [near.at(family, 1), near.at(family, 0).replace('::0', '::'), here]
        await runShellCommand(
          near.host,
          'sysctl -w net.ipv4.ip_nonlocal_bind=1 net.ipv6.ip_nonlocal_bind=1',
        )
        await runShellCommand(near.host, `ip addr replace ${expected[1]} dev lo`)
        await sendUdpPacket(near.container, there, { fromPort: 7871 })
        // The agent's own socket may hold the port. Its rules stay.
        await near.host.stopAgent()
        for (const from of expected.slice(0, 2))
          await sendUdpPacket(near.host, there, { from, fromPort: 7871 })
        await until('all arrive', () => server.sources.length === 3)
        assert.deepEqual(server.sources.sort(), expected.sort())
      })

      await t.test('1,000 connections make 1,000 conntrack entries', async () => {
        using _ = await listenAndRecordSourceAddresses(far.container)
        const count = (pattern: string) =>
          Promise.all([near, far].map((side) => entries(side, pattern)))
        const before = await count('dport=4790 ')
        await openTcpConnections(near.container, far.at(4, 9), { count: 1_000 })
        t.diagnostic(`entries: ${await count('.')}`)
        const after = await count('dport=4790 ')
        assert.ok(
          after.every((outer, at) => outer <= (before[at] ?? 0)),
          `outer entries: ${after}`,
        )
        for (const all of await count('.')) assert.ok(all > 900 && all < 1_100, `${all} entries`)
      })
    }))
}

test('the tunnel leaves a LAN to the interface that is plugged into it', () =>
  withLab('tunnel-plugged-in', async (lab) => assertConnectedNetworksWin(await startHostPair(lab))))

test('outer packets are tracked for as long as the firewall needs it', () =>
  withLab('tracked', async (lab) => {
    const [near, far] = await startHostPair(lab)
    const nft = (hook: string, state: string) =>
      `nft 'table inet own { chain c { type filter hook ${hook} priority 0; policy drop; ct state established accept; meta l4proto tcp accept; ${state} udp dport 4790 accept; }; }'`
    const iptables = (program: string) =>
      `${program} -A INPUT -p udp --dport 4790 -m state --state NEW -j ACCEPT; ${program} -A INPUT -p udp --dport 4790 -j DROP`
    for (const [close, open] of [
      [nft('input', 'ct state new'), `nft flush table inet own; ${nft('input', '')}`],
      [`nft delete table inet own; ${nft('output', 'ct state new')}`, 'nft delete table inet own'],
      [iptables('iptables-nft'), 'iptables-nft -I INPUT -p udp --dport 4790 -j ACCEPT'],
    ] as const) {
      await runShellCommand(far.host, close)
      await until('they are tracked', async () => !(await isUntracked(far)), 3_000)
      assert.ok(await canPing(near, far), close)
      await runShellCommand(far.host, open)
      await until('they are not tracked', () => isUntracked(far), 3_000)
      assert.ok(await canPing(near, far), open)
    }
    await runShellCommand(far.host, iptables('iptables-legacy'))
    await until('legacy rules pass them', () => canPing(near, far), 15_000)
  }))
