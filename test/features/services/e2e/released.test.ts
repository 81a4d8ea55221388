/** Runs a service in a cluster that still has released agents. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  lastReleaseWithoutServices,
} from '../../../../simulations/chaos/earlier-version.ts'
import { subnetOf, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { assertProblemGetsReported, startServiceContainer, waitForBackends } from '../containers.ts'

test('a release without services is named, and takes no subnet of theirs', (t) =>
  withLab('old-services', async (lab) => {
    const released = await buildEarlierVersion(lastReleaseWithoutServices)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const first = await lab.addHost()
    const old = await lab.addHost()
    const last = await lab.addHost()
    await first.startAgent(['--seed', first.address])
    await waitUntilReady([first])
    await startServiceContainer(first, {
      name: 'db',
      service: 'db.shop',
      labels: 'starling.address=172.16.4.10',
    })
    await waitForBackends([first], 'db.shop', 1)
    await until('it is excluded', async () =>
      (await first.cli('explain', 'h1')).stdout.includes('excludes'),
    )
    await old.startAgent(['--seed', first.address], released)
    await waitUntilReady([first, old])
    assert.notEqual(await subnetOf(old), '172.16.4.0/22')
    await last.startAgent(['--seed', old.address])
    await waitUntilReady(lab.hosts)
    const web = await startServiceContainer(last, { name: 'web', service: 'web.shop' })
    await waitForBackends([last], 'db.shop', 1)
    assert.equal(await web.peer.respondingServers('172.16.4.10'), 'db')
    await assertProblemGetsReported(
      first,
      'services-unsupported',
      /^h2 cannot call service addresses/,
    )
  }))
