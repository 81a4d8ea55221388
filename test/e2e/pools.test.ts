/** Tests other pools, a pool that grows, both address families, no bridge, and a host that never returns. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import { readStoredPools } from '../../src/adapters/store/store.ts'
import { fetchProblems, startHosts, subnetOf, until, waitForConvergence, withLab } from './lab.ts'
import { addContainerTo, canPing, startHostPair, waitUntilAllHealthy } from './pair.ts'

const pools = [
  ...['--pool', '10.64.0.0/10', '--prefix-length', '20'],
  ...['--pool', 'fd00:10::/40', '--prefix-length', '64'],
]

test('IPv4 and IPv6 beside each other, on a LAN that has only IPv4 addresses', () =>
  withLab('dual', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    // The namespace inherits IPv4 forwarding from the host, so the test switches it off to see the agent switch it on.
    await ip(`netns exec ${h2.namespace} sysctl -qw net.ipv4.ip_forward=0`)
    for (const host of [h1, h2]) {
      await host.startAgent(['--seed', h1.address, ...pools])
      await host.waitForNote('claim-confirmed')
    }
    await waitForConvergence(h1, h2)
    const { claims } = await h2.callApi('Status')
    assert.deepEqual(claims.map(({ prefix, gateway }) => `${prefix} ${gateway}`).sort(), [
      '10.64.16.0/20 10.64.16.1',
      'fd00:10:0:1::/64 fd00:10:0:1::1',
    ])
    const [v4] = await h1.routes(4)
    assert.deepEqual([v4?.dst, v4?.gateway, v4?.dev], ['10.64.16.0/20', h2.address, 'eth0'])
    const [v6] = await h1.routes(6)
    assert.equal(v6?.dst, 'fd00:10:0:1::/64')
    assert.match(v6?.gateway ?? '', /^fe80::/)
    const bridge = await ip(`-n ${h2.namespace} -o addr show dev starling0`)
    assert.match(bridge, /10\.64\.16\.1\/20/)
    assert.match(bridge, /fd00:10:0:1::1\/64/)
    const forwarding = await ip(
      `netns exec ${h2.namespace} sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding`,
    )
    assert.deepEqual(forwarding.split('\n'), ['1', '1', ''])
  }))

test('without a bridge only routes are created, and a dead host is evicted and its subnet free', () =>
  withLab('evict', async (lab) => {
    const [h1, h2, h3] = await startHosts(lab, 3, ['--bridge', 'none', '--tenure-ms', '2s'])
    assert.ok(h1 && h2 && h3)
    for (const host of [h1, h2, h3]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2, h3)
    assert.doesNotMatch(await ip(`-n ${h1.namespace} -o link show`), /starling0/)

    const alive = await h1.cli('evict', 'h3')
    assert.equal(alive.exitCode, 1)
    assert.match(alive.stderr, /h3 is alive and connected: run starling leave on it/)

    const freed = await subnetOf(h3)
    await h3.stopAgent('SIGKILL')
    for (const host of [h1, h2]) await host.waitForNote('peer-disconnected')
    assert.ok(
      (await h1.routes()).some(({ dst }) => dst === freed),
      'a dead agent is not a dead host',
    )
    assert.equal((await h1.cli('evict', 'h3')).exitCode, 0)
    for (const host of [h1, h2]) {
      await until(
        'its route is gone',
        async () => !(await host.routes()).some(({ dst }) => dst === freed),
      )
    }
    const h4 = await lab.addHost()
    await h4.startAgent(['--seed', h1.address, '--bridge', 'none'])
    await h4.waitForNote('claim-confirmed')
    assert.equal(await subnetOf(h4), freed)

    // It was only away for a while: it returns, and takes another subnet.
    const after = h3.logLines.length
    await h3.startAgent(['--seed', h1.address, '--bridge', 'none'])
    await h3.waitForNote('claim-confirmed', { after })
    await waitForConvergence(h1, h2, h3, h4)
    assert.notEqual(await subnetOf(h3), freed)
    assert.equal(await subnetOf(h4), freed)
  }))

test('both pools grow host by host without a lost packet, and keep their subnet lengths', () =>
  withLab('widen', async (lab) => {
    const [near, far] = await startHostPair(lab, { options: ['--masquerade'] })
    const wider = ['--seed', '10.1.0.71', '--masquerade', '--pool', '172.0.0.0/11,fd00::/27']
    const streams = [
      await near.container.startPinging(far.at(4, 9)),
      await near.container.startPinging(far.at(6, 9)),
    ]
    // At its second restart, a host's last record has the wider pool already.
    for (const { host } of [near, far, near]) {
      await host.stopAgent()
      await host.startAgent(wider)
      await waitForConvergence(near.host, far.host)
    }
    await waitUntilAllHealthy(lab)
    for (const stop of streams) {
      const { sent, received } = await stop()
      assert.equal(received, sent)
    }

    const host = await lab.addHost()
    await lab.moveToLan(host, 1)
    await host.startAgent([...wider, '--prefix-length', '22,58'])
    await waitUntilAllHealthy(lab)
    const added = await addContainerTo(host)
    assert.deepEqual([added.at(4, 9), added.at(6, 9)], ['172.0.0.9', 'fd00::9'])
    for (const from of [near, far])
      for (const family of [4, 6] as const)
        await until('the new host is reached', () => canPing(from, added, family))
  }))

test('a corrected pool keeps the subnet length of the typo only for containers or peers, and says so', () =>
  withLab('typo', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const h3 = await lab.addHost()
    const h4 = await lab.addHost()
    const start = async (host: LabHost, pool: string, ...options: string[]) => {
      await host.startAgent(['--pool', pool, ...options])
      await host.waitForNote('claim-confirmed')
    }
    for (const host of [h1, h2, h3]) await start(host, '10.48.0.0/21')
    await h2.cli('ip', 'allocate', 'web')
    await start(h4, '10.48.0.0/21', '--seed', h3.address)
    await until('the claim is used and the peer stored', async () =>
      [readStoredPools(stateOf(h2)), readStoredPools(stateOf(h3))].every(
        ({ length }) => length === 1,
      ),
    )
    await h4.stopAgent()
    const outcomeOf = async (host: LabHost, ...options: string[]) => {
      await host.stopAgent()
      const after = host.logLines.length
      await host.startAgent(['--pool', '10.48.0.0/12', ...options])
      // Until its new claim, a host shows the one that it has stored.
      await host.waitForNote(host === h1 ? 'claim-confirmed' : 'uplink-located', { after })
      const subnet = await until('it has a subnet', () => subnetOf(host))
      return [subnet, (await fetchProblems(host)).has('subnets-cramped')]
    }
    assert.deepEqual(await Promise.all([h1, h2, h3].map((host) => outcomeOf(host))), [
      ['10.48.0.0/22', false],
      ['10.48.0.0/30', true],
      ['10.48.0.0/30', true],
    ])
    assert.deepEqual(await outcomeOf(h2, '--prefix-length', '30'), ['10.48.0.0/30', false])
  }))

const stateOf = ({ directory }: LabHost): string => `${directory}/state`
