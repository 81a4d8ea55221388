/** Tests that changes by other programs are corrected at once, by events. The periodic resync is minutes away. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import { RouteMonitor } from '../../simulations/lab/route-monitor.ts'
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

const complete = async (host: LabHost, subnets: readonly string[]) => {
  await until(`${host.name} has ${subnets}`, async () => {
    const present = await routeDestinations(host)
    return subnets.every((subnet) => present.includes(subnet))
  })
}

test('changes by others are repaired, alien routes stay, and leftovers are removed', async (t) => {
  await withLab('repair', async (lab) => {
    const [h1, h2, h3] = await startHosts(lab, 3)
    assert.ok(h1 && h2 && h3)
    for (const host of [h1, h2, h3]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2, h3)
    const [own, second, third] = await Promise.all([h1, h2, h3].map(subnetOf))
    assert.ok(own && second && third)

    await t.test('a route deleted by hand returns', async () => {
      const after = h1.logLines.length
      await ip(`-n ${h1.namespace} route del ${second}`)
      await complete(h1, [second, third])
      await h1.waitForNote('route-drifted', { after })
    })

    await t.test('a link set down and up has all its routes again', async () => {
      await ip(`-n ${h1.namespace} link set eth0 down`)
      await until('the kernel dropped the routes', async () => (await h1.routes()).length === 0)
      await ip(`-n ${h1.namespace} link set eth0 up`)
      await complete(h1, [second, third])
      await waitForConvergence(h1)
    })

    await t.test('a deleted bridge is created again with its gateway', async () => {
      const gateway = `${own.slice(0, own.lastIndexOf('.'))}.1/22`
      await ip(`-n ${h1.namespace} link del starling0`)
      await until('the bridge is back', async () => {
        const shown = await ip(`-n ${h1.namespace} -o addr show`)
        return shown.includes('starling0') && shown.includes(gateway)
      })
    })

    await t.test('a gateway address removed by hand returns', async () => {
      const gateway = `${own.slice(0, own.lastIndexOf('.'))}.1/22`
      await ip(`-n ${h1.namespace} addr del ${gateway} dev starling0`)
      await until('the gateway is back', async () =>
        (await ip(`-n ${h1.namespace} -o addr show`)).includes(gateway),
      )
    })

    await t.test(
      'an alien route in the way is reported and kept, and ours follows when it disappears',
      async () => {
        await ip(`-n ${h1.namespace} route replace ${second} via ${h3.address} proto static`)
        await until(
          'it is reported',
          async () => (await fetchRouteStates(h1)).get(second) === 'alien',
        )
        assert.match((await fetchProblems(h1)).get('route-alien') ?? '', new RegExp(second))
        const shown = await ip(`-n ${h1.namespace} route show ${second}`)
        assert.match(shown, /proto static/)
        await ip(`-n ${h1.namespace} route del ${second} proto static`)
        await complete(h1, [second])
        await waitForConvergence(h1)
        assert.equal((await fetchProblems(h1)).has('route-alien'), false)
      },
    )

    await t.test('leftovers of an earlier run are removed only after in-sync', async () => {
      const leftover = '172.16.200.0/22'
      await h1.stopAgent('SIGKILL')
      await ip(`-n ${h1.namespace} route add ${leftover} via ${h2.address} proto 83`)
      // The host is cut off: without news from a peer, nothing may be removed.
      await ip(`-n ${h1.switch} link set ${h1.port} nomaster`)
      const after = h1.logLines.length
      await h1.startAgent(['--seed', h2.address])
      await h1.waitForNote('uplink-located', { after })
      assert.equal((await h1.callApi('Status')).phase, 'joining')
      assert.ok((await routeDestinations(h1)).includes(leftover))
      await ip(`-n ${h1.switch} link set ${h1.port} master br0`)
      await h1.waitForNote('pruned', { after, timeoutMs: 60_000 })
      await until(
        'the leftover is gone',
        async () => !(await routeDestinations(h1)).includes(leftover),
      )
      await complete(h1, [second, third])
    })

    await t.test(
      'after a change of the metric each route disappears only once the new one exists',
      async () => {
        const metrics = async (prefix: string) =>
          (await h1.routes()).filter(({ dst }) => dst === prefix).map(({ metric = 0 }) => metric)
        const have = new Map([second, third].map((prefix) => [prefix, 1]))
        for (const wanted of [77, 0]) {
          await h1.stopAgent()
          const monitor = await RouteMonitor.start(h1.namespace)
          await h1.startAgent(['--seed', h2.address, '--metric', `${wanted}`])
          for (const prefix of have.keys()) {
            await until(`${prefix} has metric ${wanted} alone`, async () => {
              const found = await metrics(prefix)
              return found.length === 1 && found[0] === wanted
            })
          }
          await waitForConvergence(h1)
          for (const line of await monitor.stop()) {
            const prefix = [...have.keys()].find((each) => line.split(' ').includes(each))
            if (!prefix) continue
            const count = (have.get(prefix) ?? 0) + (line.includes('Deleted') ? -1 : 1)
            assert.ok(count > 0, `no route to ${prefix} after: ${line}`)
            have.set(prefix, count)
          }
          assert.deepEqual([...have.values()], [1, 1])
        }
      },
    )

    await t.test('SIGTERM leaves routes and claim, SIGHUP reads the kernel again', async () => {
      const after = h1.logLines.length
      h1.signalAgent('SIGHUP')
      await h1.waitForNote('kernel-resync', { after })
      assert.equal(await h1.stopAgent('SIGTERM'), 'SIGTERM')
      assert.deepEqual(await routeDestinations(h1), [second, third].sort())
      await waitForConvergence(h2, h3)
      assert.ok((await routeDestinations(h2)).includes(own))
    })
  })
})

test('unclaimed parts of the pool become unreachable at once if configured', async () => {
  await withLab('refuse', async (lab) => {
    const [h1, h2] = await startHosts(lab, 2, ['--refuse-unclaimed'])
    assert.ok(h1 && h2)
    for (const host of [h1, h2]) await host.waitForNote('claim-confirmed')
    await waitForConvergence(h1, h2)
    const towards = (address: string) =>
      ip(`-n ${h1.namespace} route get ${address}`).catch((error: Error) => error.message)
    assert.match(await towards('172.31.255.9'), /No route to host/)
    const [network = ''] = (await subnetOf(h2)).split('/')
    assert.match(await towards(network.replace(/0$/, '9')), new RegExp(`via ${h2.address}`))
    await ip(`-n ${h1.namespace} route flush proto 83`)
    await until('it is refused again', async () => /No route/.test(await towards('172.31.255.9')))
    const { stdout } = await h1.cli('routes', '--json')
    assert.doesNotMatch(stdout, /172\.16\.0\.0\/12/)
    assert.equal((await h1.cli('purge')).exitCode, 0)
    assert.deepEqual(await routeDestinations(h1), [])
  })
})
