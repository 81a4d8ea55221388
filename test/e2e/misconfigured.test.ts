/** Tests mistakes from real clusters: each gets one clear message, and the right behaviour. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import {
  fetchProblems,
  fetchRouteStates,
  routeDestinations,
  startHosts,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'

const executable = new URL('../../src/starling.ts', import.meta.url).pathname

test('local networks inside the pool, a default route and a broad route', () =>
  withLab(
    'overlap',
    async (lab) => {
      const h1 = await lab.addHost()
      const h2 = await lab.addHost()
      // This is the network that dockerd creates, and a router with routes to the pool and the internet.
      await ip(`-n ${h1.namespace} link add docker0 type bridge`)
      await ip(`-n ${h1.namespace} addr add 172.17.0.1/16 dev docker0`)
      await ip(`-n ${h1.namespace} link set docker0 up`)
      await ip(`-n ${h1.namespace} route add default via 172.16.0.1`)
      await ip(`-n ${h1.namespace} route add 172.16.0.0/12 via 172.16.0.2`)
      await h1.startAgent(['--seed', h1.address])
      await h1.waitForNote('claim-confirmed')
      // The LAN is 172.16.0.0/16 and Docker has 172.17.0.0/16, so the first free subnet comes after both.
      assert.equal(await subnetOf(h1), '172.18.0.0/22')
      await h2.startAgent(['--seed', h1.address])
      await h2.waitForNote('claim-confirmed')
      assert.equal(await subnetOf(h2), '172.18.4.0/22', 'exclusions of others are heeded')
      await waitForConvergence(h1, h2)
      // The second route keeps Docker from taking that range.
      assert.deepEqual(await routeDestinations(h1), ['172.18.4.0/22', '172.18.4.0/22'])
    },
    { lan: '172.16.0' },
  ))

test('a next hop off the link, an announced default route and different pools', () =>
  withLab('wrong-policy', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const h3 = await lab.addHost()
    await h1.startAgent(['--seed', h1.address])
    await h1.waitForNote('claim-confirmed')
    await h2.startAgent(['--seed', h1.address, '--next-hop', '192.0.2.9'])
    await h3.startAgent(['--seed', h1.address, '--pool', '10.128.0.0/9', '--prefix-length', '20'])
    for (const host of [h2, h3]) await host.waitForNote('claim-confirmed')

    const second = await subnetOf(h2)
    await until(
      'the off-link hop is reported',
      async () => (await fetchRouteStates(h1)).get(second) === 'not-on-link',
    )
    assert.match(
      (await fetchProblems(h1)).get('route-off-link') ?? '',
      /192\.0\.2\.9 is not on-link/,
    )
    assert.ok(!(await routeDestinations(h1)).includes(second))

    const third = await subnetOf(h3)
    assert.equal(third, '10.128.0.0/20')
    assert.match(
      (await fetchProblems(h1)).get('pool-mismatch') ?? '',
      /h3 uses pool 10\.128\.0\.0\/9/,
    )
    await until('pools that do not overlap work', async () =>
      (await routeDestinations(h1)).includes(third),
    )

    const announced = await h3.cli('announce', '0.0.0.0/0')
    assert.equal(announced.exitCode, 0, announced.stderr)
    await until(
      'it is refused',
      async () => (await fetchRouteStates(h1)).get('0.0.0.0/0') === 'refused',
    )
    assert.match(
      (await fetchProblems(h1)).get('route-refused') ?? '',
      /0\.0\.0\.0\/0 .*accept list/,
    )
    assert.equal((await ip(`-n ${h1.namespace} route show default`)).trim(), '')

    assert.equal((await h3.cli('announce', '192.168.77.0/24')).exitCode, 0)
    await until('an accepted one is installed', async () =>
      (await routeDestinations(h1)).includes('192.168.77.0/24'),
    )
    assert.equal((await h3.cli('withdraw', '192.168.77.0/24')).exitCode, 0)
    await until(
      'and withdrawn',
      async () => !(await routeDestinations(h1)).includes('192.168.77.0/24'),
    )
  }))

test('in a full pool, the third of three is told so, and takes the first free subnet; the advised pool has room for all', () =>
  withLab('pool-full', async (lab) => {
    const pool = ['--pool', '10.200.0.0/23', '--prefix-length', '24']
    const [h1, h2] = await startHosts(lab, 2, pool)
    assert.ok(h1 && h2)
    for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
    const h3 = await lab.addHost()
    await h3.startAgent(['--seed', h1.address, ...pool])
    const line = await h3.waitForNote('pool-full')
    assert.match(line.msg, /no available subnets in network configuration/)
    assert.notEqual((await h3.cli('status')).exitCode, 0)
    const freed = await subnetOf(h2)
    assert.equal((await h2.cli('leave')).exitCode, 0)
    await h3.waitForNote('claim-confirmed')
    assert.equal(await subnetOf(h3), freed)
    await waitForConvergence(h1, h3)

    const [, wider = '', length = ''] =
      /starling set pool=(\S+) prefixLength=(\d+)/.exec(JSON.stringify(line)) ?? []
    for (const host of [h1, h3, h2]) {
      await host.stopAgent()
      await host.startAgent(['--seed', h1.address, '--pool', wider, '--prefix-length', length])
      await waitForConvergence(host)
    }
    assert.deepEqual([await subnetOf(h3), await subnetOf(h2)], [freed, '10.200.2.0/24'])
  }))

test('a seed that does not resolve, a wrong cluster key, a second agent, no capability', () =>
  withLab('refused', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const h3 = await lab.addHost()
    const key = ['--cluster-key', '11'.repeat(32), '--discover', 'off']
    await h1.startAgent(['--seed', h1.address, ...key])
    await h1.waitForNote('claim-confirmed')

    await h2.startAgent([
      '--seed',
      h1.address,
      '--cluster-key',
      '22'.repeat(32),
      '--join-timeout-ms',
      '4000',
    ])
    const refused = await h2.waitForNote('handshake-failed')
    assert.match(
      `${refused.msg} ${String(refused.mend)}`,
      /no handshake with .*give both hosts the same cluster key/,
    )
    assert.equal((await h2.cli('peers', '--json')).stdout.includes(h1.address), false)
    await until('it claims nothing', async () => (await fetchProblems(h2)).has('join-held'))
    assert.ok((await fetchProblems(h2)).has('handshake-failed'))

    await h3.startAgent(['--seed', 'nobody.invalid', ...key, '--join-timeout-ms', '2000'])
    const unresolved = await h3.waitForNote('seed-unresolvable')
    assert.match(unresolved.msg, /seed nobody\.invalid does not resolve/)
    assert.match(
      (await h3.waitForNote('joined-alone')).msg,
      /no seed answered within 2 s: claiming alone/,
    )
    await h3.waitForNote('claim-confirmed')

    const second = await runAgent(h1, [
      '--state-dir',
      join(h1.directory, 'other'),
      '--socket',
      h1.socket,
    ])
    assert.equal(second.exitCode, 1)
    assert.match(second.stderr, /another agent .*starling\.sock|starling\.sock.*another agent/s)
    assert.equal((await h1.cli('status')).exitCode, 0, 'the first goes on')

    const drop = ['setpriv', '--bounding-set', '-net_admin', '--inh-caps', '-net_admin']
    const powerless = await runAgent(
      h3,
      [
        '--state-dir',
        join(h3.directory, 'powerless'),
        '--socket',
        join(h3.directory, 'powerless.sock'),
      ],
      drop,
    )
    assert.equal(powerless.exitCode, 1)
    assert.match(powerless.stderr, /no CAP_NET_ADMIN.*NET_ADMIN/)
  }))

/** Runs an agent in a host's namespace that should end by itself. */
function runAgent(
  host: LabHost,
  flags: readonly string[],
  wrapper: readonly string[] = [],
): Promise<{ exitCode: number; stderr: string }> {
  const agent = [
    process.execPath,
    executable,
    'agent',
    '--admit-anyone',
    '--log-format',
    'json',
    ...flags,
  ]
  const words = ['netns', 'exec', host.namespace, ...wrapper, ...agent]
  return new Promise((resolve) => {
    execFile('ip', words, { timeout: 30_000 }, (error, _stdout, stderr) => {
      resolve({ exitCode: typeof error?.code === 'number' ? error.code : error ? -1 : 0, stderr })
    })
  })
}
