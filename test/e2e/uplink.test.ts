/** Tests which interface and addresses a host offers to others, and which ones it ignores. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ip } from '../../simulations/lab/iproute.ts'
import type { LabProgramResult } from '../../simulations/lab/programs.ts'
import {
  fetchOwnSubnets,
  fetchProblems,
  fetchRouteStates,
  routeDestinations,
  runShellCommand,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'

const v6 = ['--pool', 'fd00:10::/40', '--prefix-length', '64']
const v4 = ['--pool', '172.16.0.0/12', '--prefix-length', '22']

test('a first node without seeds offers its only LAN interface, whatever bridges exist', () =>
  withLab('alone', async (lab) => {
    const h1 = await lab.addHost()
    await runShellCommand(h1, 'ip link add docker0 type bridge; ip link set docker0 up')
    await runShellCommand(h1, 'ip addr add 172.17.0.1/16 dev docker0')
    await h1.startAgent()
    await h1.waitForNote('claim-confirmed')
    const located = await h1.waitForNote('uplink-located')
    assert.match(located.msg, /next hop 10\.0\.1\.71, fe80::\S+ on eth0/)
    // After a restart, its own bridge already has an address.
    await h1.stopAgent()
    await h1.startAgent()
    const again = await h1.waitForNote('uplink-located', {
      after: h1.logLines.indexOf(located) + 1,
    })
    assert.match(again.msg, /on eth0/)
    assert.equal((await h1.cli('status', '--wait')).exitCode, 0)
  }))

test('with two LANs and no configuration, both are named, with the option', () =>
  withLab('several', async (lab) => {
    const h1 = await lab.addHost()
    await runShellCommand(h1, 'ip link add lan1 type veth peer name lan1p; ip link set lan1 up')
    await runShellCommand(h1, 'ip addr add 10.7.0.1/24 dev lan1')
    await h1.startAgent()
    const line = await h1.waitForNote('uplink-missing')
    assert.match(line.msg, /eth0.*lan1|lan1.*eth0/)
    assert.match(String(line.mend), /--interface/)
    await h1.stopAgent()
    await h1.startAgent(['--interface', 'lan9'])
    const absent = await h1.waitForLogLine('the missing interface', ({ msg }) =>
      msg.includes('lan9'),
    )
    assert.match(absent.msg, /there is no interface lan9/)
    assert.match(String(absent.mend), /eth0/)
    await h1.stopAgent()
    await runShellCommand(h1, 'ip link property add dev lan1 altname the-lan-of-the-rack')
    await h1.startAgent(['--interface', 'lan1'])
    await h1.waitForLogLine('lan1', ({ msg }) => msg.startsWith('next hop 10.7.0.1'))
  }))

test('nothing on the host is changed before there is a claim', () =>
  withLab('untouched', async (lab) => {
    const h1 = await lab.addHost()
    await runShellCommand(h1, 'sysctl -qw net.ipv4.ip_forward=0')
    await h1.startAgent(['--seed', '10.0.1.99', '--join-timeout-ms', '10000'])
    await h1.waitForNote('seed-unreachable')
    const links = await runShellCommand(h1, 'ip -br link')
    assert.ok(!links.includes('starling0'), links)
    assert.equal((await runShellCommand(h1, 'cat /proc/sys/net/ipv4/ip_forward')).trim(), '0')
    await h1.waitForNote('claim-confirmed')
    await until('it forwards', async () =>
      (await runShellCommand(h1, 'cat /proc/sys/net/ipv4/ip_forward')).startsWith('1'),
    )
  }))

test("with --bridge and the LAN's own bridge, the host stays reachable, and another bridge works later", () =>
  withLab('brlan', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    await runShellCommand(
      h1,
      'ip link add br0 type bridge; ip link set br0 up; ip link set eth0 master br0',
    )
    await runShellCommand(
      h1,
      `ip addr del ${h1.address}/16 dev eth0; ip addr add ${h1.address}/16 dev br0`,
    )
    // An operator's own address, inside the pool.
    await runShellCommand(h1, 'ip addr add 172.30.0.1/24 dev br0')
    const options = ['--seed', h2.address, ...v4]
    await h2.startAgent(['--seed', h2.address, ...v4])
    await h2.waitForNote('claim-confirmed')
    await h1.startAgent([...options, '--bridge', 'br0'])
    await h1.waitForNote('claim-confirmed')
    const gateway = (await subnetOf(h1)).replace('.0/22', '.1/22')
    const shown = () => runShellCommand(h1, 'ip -br addr')
    await until('the gateway is there', async () => (await shown()).includes(gateway))
    for (const text of [`${h1.address}/16`, '172.30.0.1/24']) {
      assert.ok((await shown()).includes(text), await shown())
    }
    await waitForConvergence(h1, h2)
    assert.deepEqual(
      (await h2.routes()).map((route) => route.gateway),
      [h1.address],
    )
    await h1.stopAgent()
    await h1.startAgent([...options, '--bridge', 'other0'])
    await until('our address moves', async () => {
      const lines = (await shown()).split('\n')
      const onOther = lines.some((line) => line.startsWith('other0') && line.includes(gateway))
      return onOther && !lines.some((line) => line.startsWith('br0') && line.includes(gateway))
    })
    for (const text of [`${h1.address}/16`, '172.30.0.1/24']) {
      assert.ok((await shown()).includes(text), await shown())
    }
    await waitForConvergence(h1, h2)
  }))

test("link-local next hops are looked up on their node's LAN", () =>
  withLab('lans', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const h3 = await lab.addHost()
    // h1 is on two LANs, h2 on the first, h3 on the second.
    await ip(`-n ${h1.switch} link add br1 type bridge`)
    await ip(`-n ${h1.switch} link set br1 up`)
    await ip(`-n ${h1.switch} link set ${h3.port} master br1`)
    await ip(`-n ${h1.switch} link add p-second type veth peer name eth1 netns ${h1.namespace}`)
    await ip(`-n ${h1.switch} link set p-second master br1 up`)
    await runShellCommand(h1, 'ip link set eth1 up; ip addr add 10.9.0.71/24 dev eth1')
    await runShellCommand(
      h3,
      `ip addr del ${h3.address}/16 dev eth0; ip addr add 10.9.0.73/24 dev eth0`,
    )
    const pools = [...v4, ...v6]
    await h1.startAgent(['--interface', 'eth0', '--seed', h1.address, ...pools])
    await h1.waitForNote('claim-confirmed')
    await h2.startAgent(['--seed', h1.address, ...pools])
    await h3.startAgent(['--seed', '10.9.0.71', ...pools])
    for (const host of [h2, h3]) await host.waitForNote('claim-confirmed')
    const [, second6 = ''] = await fetchOwnSubnets(h2)
    const [, third6 = ''] = await fetchOwnSubnets(h3)
    await until('h1 has both, each over its LAN', async () => {
      const devices = new Map((await h1.routes(6)).map(({ dst, dev }) => [dst, dev]))
      return devices.get(second6) === 'eth0' && devices.get(third6) === 'eth1'
    })
    await until('h2 refuses what is on no link of its own', async () => {
      const states = await fetchRouteStates(h2)
      return states.get(third6) === 'not-on-link'
    })
    assert.match((await fetchProblems(h2)).get('route-off-link') ?? '', /is not on-link/)
    assert.ok(!(await h2.routes(6)).some(({ dst }) => dst === third6))
  }))

test('--table N considers the networks of every table that the rules lead to', () =>
  withLab('table', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    // Docker's network is in the main table, and a VPN's in another one.
    await runShellCommand(h1, 'ip link add docker0 type bridge; ip link set docker0 up')
    await runShellCommand(h1, 'ip addr add 172.16.0.1/14 dev docker0')
    await runShellCommand(
      h1,
      'ip route add 172.20.0.0/22 dev docker0 table 77; ip rule add lookup 77',
    )
    await runShellCommand(h1, 'ip rule add priority 500 lookup 100')
    const options = ['--seed', h1.address, '--table', '100']
    await h1.startAgent(options)
    await h1.waitForNote('claim-confirmed')
    assert.equal(await subnetOf(h1), '172.20.4.0/22')
    await runShellCommand(h2, 'ip rule add priority 500 lookup 100')
    await h2.startAgent(options)
    await h2.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    assert.deepEqual(await routeDestinations(h2), [], 'the main table is left alone')
    assert.match(
      await runShellCommand(h2, 'ip route show table 100'),
      /172\.20\.4\.0\/22 via 10\.0\.1\.71/,
    )
    await runShellCommand(h2, 'ip rule del priority 500')
    await until('nobody looks there', async () => {
      return (
        (await fetchProblems(h2)).has('route-shadowed') && (await h2.cli('status')).exitCode === 1
      )
    })
  }))

test('an uplink with peers stays when a VPN takes the default route, also after an outage and a restart', () =>
  withLab('vpn-default', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    await runShellCommand(h1, 'ip route add default via 10.0.1.99')
    await h1.startAgent()
    await h1.waitForNote('claim-confirmed')
    await h2.startAgent(['--seed', h1.address])
    await h2.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    await runShellCommand(
      h1,
      `ip tuntap add wg0 mode tun; ip link set wg0 up; ip addr add 10.99.0.2/32 dev wg0
      ip route add default dev wg0 table 51820; ip rule add not fwmark 51820 lookup 51820
      ip rule add lookup main suppress_prefixlength 0`,
    )
    const assertStays = async () => {
      assert.equal((await h1.cli('resync')).exitCode, 0)
      await waitForConvergence(h1, h2)
      assert.equal((await h1.callApi('Status')).uplink, 'eth0')
      assert.deepEqual(
        (await h2.routes()).map((route) => route.gateway),
        [h1.address],
      )
    }
    await assertStays()
    // While the LAN is away, the VPN is all that the host has.
    await runShellCommand(h1, 'ip link set eth0 down')
    await until('h1 moves', async () => (await h1.callApi('Status')).uplink === 'wg0')
    await runShellCommand(h1, 'ip link set eth0 up')
    await until('h1 returns', async () => (await h1.callApi('Status')).uplink === 'eth0')
    await until('h1 has its peer', async () =>
      (await h1.cli('status', '--wait')).stdout.includes('1 peer agrees'),
    )
    await assertStays()
    // The second seed is reached only through the VPN.
    for (const options of [[], ['--seed', '203.0.113.1']]) {
      await h1.stopAgent()
      await h1.startAgent(options)
      await until('h1 has its peer', async () =>
        (await h1.cli('status', '--wait')).stdout.includes('1 peer agrees'),
      )
      await assertStays()
    }
  }))

test('a host that is cut off blames itself, and advises no eviction', () =>
  withLab('own-cable', async (lab) => {
    const hosts = await startHosts(lab, 3, ['--watch-ms', '250'])
    const [h1] = hosts
    assert.ok(h1)
    for (const host of hosts) await host.waitForNote('claim-confirmed')
    const port = `-n ${h1.switch} link set ${h1.port}`
    for (const [cut, mend, cause] of [
      [`${port} down`, `${port} up`, /this host's link is down: eth0 has no carrier/],
      [
        `-n ${h1.namespace} link set eth0 down`,
        `-n ${h1.namespace} link set eth0 up`,
        /eth0 is switched off/,
      ],
      [`${port} nomaster`, `${port} master br0`, /reaches none of the 2 others/],
    ] as const) {
      await waitForConvergence(...hosts)
      await ip(cut)
      await until('the others seem down', async () => (await fetchProblems(h1)).has('cut-off'))
      for (const flags of [[], ['--cluster']]) {
        const status: LabProgramResult = await h1.cli('status', ...flags)
        assert.match(status.stdout.replace(/\s+/g, ' '), cause)
        assert.doesNotMatch(status.stdout, /evict|h1 +OK/)
        assert.equal(status.exitCode, 1)
      }
      await ip(mend)
      await until('all is well again', async () => (await fetchProblems(h1)).size === 0)
    }
  }))

test('a second interface that appears is no reason to move', () =>
  withLab('stays', async (lab) => {
    const [h1, h2] = await startHosts(lab, 2)
    assert.ok(h1 && h2)
    for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    await runShellCommand(h1, 'ip link add lan1 type veth peer name lan1p; ip link set lan1 up')
    await runShellCommand(h1, 'ip addr add 10.7.0.1/24 dev lan1')
    await runShellCommand(h1, 'sleep 1')
    assert.equal((await h1.cli('status', '--wait')).exitCode, 0)
    assert.deepEqual(
      (await h2.routes()).map((route) => route.gateway),
      [h1.address],
    )
  }))
