/** Tests hosts behind routers: three LANs with one router between them. */

import assert from 'node:assert/strict'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { executable } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { LoopDeviceDisk } from './disk.ts'
import {
  fetchOwnSubnets,
  fetchProblems,
  isHealthy,
  runShellCommand,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from './lab.ts'
import { transferBulkData } from './pair.ts'

/** Starts one host on each of these LANs. The first is the seed of all others. */
async function startOn(
  lab: Lab,
  lans: readonly number[],
  options: readonly string[] = [],
  isIpv6Alone = false,
): Promise<LabHost[]> {
  for (const lan of new Set(lans)) await lab.addLan(lan)
  const hosts: LabHost[] = []
  const addresses: string[] = []
  for (const lan of lans) {
    const host = await lab.addHost()
    hosts.push(host)
    addresses.push(await lab.moveToLan(host, lan))
    if (isIpv6Alone) await ip(`-n ${host.namespace} -4 addr flush dev eth0`)
  }
  if (isIpv6Alone) addresses[0] = `fd00:${lans[0]}::71`
  for (const host of hosts) await host.startAgent(['--seed', addresses[0] ?? '', ...options])
  return hosts
}

/** Starts a container with an address of each family that its host has. */
async function containerOn(host: LabHost): Promise<{ container: Container; addresses: string[] }> {
  const [first = '', second] = await fetchOwnSubnets(host)
  const [network, length] = first.split('/')
  const at = (last: number) => network?.replace(/\d+$/, `${last}`) ?? ''
  const container = await host.addContainer(`${at(9)}/${length}`, at(1))
  if (!second) return { container, addresses: [at(9)] }
  const [prefix] = second.split('/')
  await ip(`-n ${container.namespace} addr add ${prefix}9/64 dev eth0 nodad`)
  await ip(`-n ${container.namespace} -6 route add default via ${prefix}1`)
  return { container, addresses: [at(9), `${prefix}9`] }
}

const reaches = async (container: Container, address: string): Promise<boolean> =>
  (await container.ping(address, 1)).received === 1

const linkOf = (host: LabHost): Promise<string> =>
  runShellCommand(host, 'ip -br link show starling-x 2>/dev/null; nft list tables')

test('containers on three LANs reach each other, and a host keeps its containers when it moves to another', () =>
  withLab('routers', async (lab) => {
    const hosts = await startOn(
      lab,
      [1, 1, 2, 2, 3, 3],
      ['--pool', '172.16.0.0/12', '--pool', 'fd00:10::/48'],
    )
    await waitUntilReady(hosts)
    const containers = await Promise.all(hosts.map(containerOn))
    const all = async () => {
      for (const { container } of containers) {
        for (const address of containers.flatMap(({ addresses }) => addresses)) {
          await until(`${container.name} reaches ${address}`, () => reaches(container, address))
        }
      }
    }
    await all()
    const [first, second, third] = hosts as [LabHost, LabHost, LabHost]
    const shown = await runShellCommand(first, 'ip route show proto 83')
    assert.match(shown, /encap ip id 83 src 10\.1\.0\.71 dst 10\.2\.0\.73 ttl 64 .*dev starling-x/)
    assert.equal(shown.match(/via 10\.1\.0\.72 dev eth0/g)?.length, 1, 'plain on one LAN')
    const { stdout } = await first.cli('routes')
    assert.match(
      stdout,
      /wrapped to 10\.2\.0\.73 \(behind a router\) +wrapped to 10\.2\.0\.73 dev starling-x/,
    )

    await lab.moveToLan(third, 1)
    await until('the host that moved has a plain route', async () =>
      (await runShellCommand(first, 'ip route show proto 83')).includes('via 10.1.0.73 dev eth0'),
    )
    await all()

    // The router restarts.
    const links = [1, 2, 3].map((lan) => `-n ${first.switch} link set br${lan}`)
    for (const link of links) await ip(`${link} down`)
    await until('hosts miss those behind the router', async () =>
      (await runShellCommand(first, 'ip route show proto 83')).includes('unreachable'),
    )
    for (const link of links) await ip(`${link} up`)
    await waitForConvergence(...hosts)
    await all()

    await second.cli('leave')
    await until('who leaves takes its tunnel along', async () => {
      const left = await linkOf(second)
      return !left.includes('starling-x') && !left.includes('tunnel')
    })
  }))

test("a stranger gets nothing through a tunnel, and a member cannot use others' addresses", () =>
  withLab('strangers', async (lab) => {
    const hosts = await startOn(lab, [1, 2, 2])
    const [first, second, stranger] = hosts as [LabHost, LabHost, LabHost]
    await waitUntilReady(hosts)
    const { container: target } = await containerOn(first)
    const { container: member } = await containerOn(second)
    const gateway = member.address.replace(/\d+$/, '1')
    const arrived = async () => {
      const counters = await ip(`netns exec ${target.namespace} cat /proc/net/snmp`)
      const [names = '', values = ''] = counters.split('\n').filter((line) => /^Udp:/.test(line))
      return Number(values.split(' ')[names.split(' ').indexOf('InDatagrams')])
    }
    const before = await arrived()
    assert.ok(await reaches(member, target.address))
    assert.equal(await arrived(), before + 1)

    // The agent has left, but its host can still send anything.
    const subnet = (await fetchOwnSubnets(stranger))[0] ?? ''
    await stranger.cli('leave')
    await until('it is not let in any more', async () =>
      runShellCommand(first, 'nft list table inet starling-tunnel').then(
        (table) => !table.includes('10.2.0.73'),
      ),
    )
    const own = subnet.replace('.0/22', '.1')
    const send = `bash -c 'echo hello > /dev/udp/${target.address}/7'`
    for (const command of [
      'ip link add sx type vxlan dstport 4790 external gpe',
      'ip link set sx up',
      `ip addr add ${own}/32 dev lo`,
      `ip route add ${target.address} encap ip id 83 dst 10.1.0.71 ttl 64 dev sx src ${own}`,
      send,
    ]) {
      await runShellCommand(stranger, command)
    }
    // The member's container pretends to be on the stranger's host.
    const way = `-n ${member.namespace} route replace ${target.address} via ${gateway}`
    await ip(`-n ${member.namespace} addr add ${own}/32 dev lo`)
    await ip(`${way} src ${own}`)
    assert.equal(await reaches(member, target.address), false)
    await ip(way)
    assert.equal(await arrived(), before + 1)
    assert.ok(await reaches(member, target.address))
    assert.equal(await arrived(), before + 2)

    await first.stopAgent('SIGKILL')
    await runShellCommand(first, `nft flush ruleset; ip route replace ${own} dev starling-x`)
    await runShellCommand(stranger, send)
    await until(
      "the stranger's packet arrives without the guard",
      async () => (await arrived()) === before + 3,
    )
  }))

test('agents that restart lose no packet, and the firewall guard is restored when others remove it', () =>
  withLab('restarted', async (lab) => {
    const options = ['--masquerade']
    const hosts = await startOn(lab, [1, 2], options)
    await waitUntilReady(hosts)
    const [one, other] = await Promise.all(hosts.map(containerOn))
    assert.ok(one && other)
    const stop = await one.container.startPinging(other.container)
    for (const host of hosts) {
      await host.stopAgent()
      const after = host.logLines.length
      await host.startAgent(['--seed', '10.1.0.71,10.2.0.72', ...options])
      await host.waitForNote('in-sync', { after })
      await waitForConvergence(...hosts)
    }
    const { sent, received } = await stop()
    assert.equal(received, sent)
    for (const host of hosts) {
      await runShellCommand(host, 'nft flush ruleset')
      await until('its guard is back', async () =>
        (await runShellCommand(host, 'nft list tables')).includes('starling-tunnel'),
      )
      await host.waitForNote('firewall-restored')
    }
  }))

for (const outside of ['IPv4', 'IPv6']) {
  test(`ten megabytes pass links with different MTUs, wrapped in ${outside}`, () =>
    withLab(`sizes-${outside.toLowerCase()}`, async (lab) => {
      const hosts = await startOn(lab, [1, 2, 3], [], outside === 'IPv6')
      for (const [index, host] of hosts.entries()) {
        const mtu = [1_400, 1_500, 9_000][index]
        await ip(`-n ${host.namespace} link set eth0 mtu ${mtu}`)
        await ip(`-n ${host.switch} link set ${host.port} mtu ${mtu}`)
        await ip(`-n ${host.switch} link set br${index + 1} mtu ${mtu}`)
      }
      await waitUntilReady(hosts)
      const containers = await Promise.all(hosts.map(containerOn))
      for (const { container: from } of containers) {
        for (const { container: to } of containers) {
          if (from !== to) await transferBulkData(from, to, to.address)
        }
      }
    }))
}

test('on one LAN there is no tunnel, unless one host says always', () =>
  withLab('one-lan', async (lab) => {
    const [first, second] = (await startOn(lab, [1, 1])) as [LabHost, LabHost]
    await waitUntilReady([first, second])
    assert.equal((await linkOf(first)).trim(), 'table inet starling-forward')
    const containers = await Promise.all([first, second].map(containerOn))
    const [one, other] = containers.map(({ container }) => container) as [Container, Container]
    await second.stopAgent()
    await second.startAgent(['--seed', '10.1.0.71', '--tunnel', 'always'])
    await until('both wrap what they send', async () => {
      const shown = await Promise.all(
        [first, second].map((host) => runShellCommand(host, 'ip route show proto 83')),
      )
      return shown.every((routes) => /\/22 +encap/.test(routes))
    })
    assert.ok(await reaches(one, other.address))
  }))

test('a port that is blocked by a router or in use is named, and used once it is free', () =>
  withLab('blocked', async (lab) => {
    const hosts = await startOn(lab, [1, 2])
    const [first, second] = hosts as [LabHost, LabHost]
    await ip(`-n ${second.namespace} link add taken type vxlan dstport 4790 external`)
    await ip(`-n ${second.namespace} link set taken up`)
    await second.waitForNote('tunnel-failed')
    await until('the other one names the port', async () =>
      (await fetchProblems(first)).get('route-off-link')?.includes('UDP port 4790'),
    )
    await ip(`-n ${second.namespace} link del taken`)
    await waitForConvergence(first, second)
  }))

for (const fault of ['makeReadOnly', 'freeze'] as const) {
  test(`tunnels stay, and a new host gets one, while the disk fails: ${fault}`, () =>
    withLab(`tunnel-${fault.toLowerCase()}`, async (lab) => {
      const disk = await LoopDeviceDisk.mount(join(lab.directory, 'h1', 'state'))
      try {
        const [first, second] = (await waitUntilReady(await startOn(lab, [1, 2]))) as [
          LabHost,
          LabHost,
        ]
        const near = await containerOn(first)
        const far = await containerOn(second)
        await until('packets pass', () => reaches(near.container, far.container.address))
        const stop = await near.container.startPinging(far.container)
        await disk[fault]()
        const third = await lab.addHost()
        await lab.moveToLan(third, 2)
        await third.startAgent(['--seed', '10.1.0.71'])
        await third.waitForNote('bridge-configured')
        const { container } = await containerOn(third)
        await until('the new host is reached', () => reaches(near.container, container.address))
        const { sent, received } = await stop()
        assert.equal(received, sent)
      } finally {
        await disk.unmount()
      }
    }))
}

test('an nft that hangs costs no packet, and is not taken for a missing one', () =>
  withLab('hung-nft', async (lab) => {
    const [first, second] = (await waitUntilReady(await startOn(lab, [1, 2]))) as [LabHost, LabHost]
    const near = await containerOn(first)
    const far = await containerOn(second)
    const nft = join(lab.directory, 'nft')
    const program = join(lab.directory, 'agent')
    await writeFile(nft, '#!/bin/sh\nexec sleep 60\n', { mode: 0o755 })
    await writeFile(program, `#!/bin/sh\nPATH=${lab.directory}:$PATH exec ${executable} "$@"\n`, {
      mode: 0o755,
    })
    await until('packets pass', () => reaches(near.container, far.container.address))
    const stop = await near.container.startPinging(far.container)
    await second.stopAgent()
    await second.startAgent(['--seed', '10.1.0.71'], program)
    assert.match((await second.waitForNote('firewall-failed')).msg, /did not end within/)
    assert.doesNotMatch((await second.cli('status')).stdout, /install nftables|masquerade/)
    await rm(nft)
    await until('all is well', () => isHealthy(second))
    const { sent, received } = await stop()
    assert.equal(received, sent)
  }))
