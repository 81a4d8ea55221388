/** Isolates projects in a cluster that still has a released agent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  lastReleaseWithoutNetworkPolicy,
} from '../../../../simulations/chaos/earlier-version.ts'
import {
  fetchProblems,
  routeDestinations,
  subnetOf,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests } from './containers.ts'

test('a release without isolation passes members on', (t) =>
  withLab('old-members', async (lab) => {
    const released = await buildEarlierVersion(lastReleaseWithoutNetworkPolicy)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const seed = await lab.addHost()
    const first = await lab.addHost()
    const second = await lab.addHost()
    const options = ['--seed', seed.address, '--isolate', 'projects']
    await seed.startAgent(['--seed', seed.address], released)
    await first.startAgent(options)
    await waitUntilReady([seed, first])
    const near = await CniRuntimeForPolicyTests.installOn(first)
    const web = await near.run('web.shop')
    const blog = await near.run('web.blog')
    // The members are published before this prefix, or with it.
    await first.callApi('Announce', { prefix: '10.1.0.0/16' })
    await until('the seed knows it', async () =>
      (await routeDestinations(seed)).includes('10.1.0.0/16'),
    )
    await first.stopAgent()
    await second.startAgent(options)
    await second.waitForNote('claim-confirmed')
    await first.ip(`route add ${await subnetOf(second)} via ${second.address}`)
    const db = await (await CniRuntimeForPolicyTests.installOn(second)).run('db.shop')
    await Promise.all([assertOpenPorts(web, db, 'all'), assertOpenPorts(blog, db, 'none')])
    assert.match((await fetchProblems(second)).get('isolation-differs') ?? '', /off on h1/)
  }))
