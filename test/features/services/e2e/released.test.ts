/** Runs a service in a cluster that still has released agents. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { beforeExactProjects, buildEarlier } from '../../../../simulations/chaos/earlier-version.ts'
import { ready, subnetOf, until, withLab } from '../../../e2e/lab.ts'
import { assertProblem, spread, start } from '../containers.ts'

test('a release without services is named, and takes no subnet of theirs', (t) =>
  withLab('old-services', async (lab) => {
    const released = await buildEarlier(join(lab.directory, 'released'), beforeExactProjects)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const first = await lab.addHost()
    const old = await lab.addHost()
    const last = await lab.addHost()
    await first.startAgent(['--seed', first.address])
    await ready([first])
    await start(first, { name: 'db', service: 'db.shop', labels: 'starling.address=172.16.4.10' })
    await spread([first], 'db.shop', 1)
    await until('it is excluded', async () =>
      (await first.cli('explain', 'h1')).stdout.includes('excludes'),
    )
    await old.startAgent(['--seed', first.address], released)
    await ready([first, old])
    assert.notEqual(await subnetOf(old), '172.16.4.0/22')
    await last.startAgent(['--seed', old.address])
    await ready(lab.hosts)
    const web = await start(last, { name: 'web', service: 'web.shop' })
    await spread([last], 'db.shop', 1)
    assert.equal(await web.peer.reaches('172.16.4.10'), 'db')
    await assertProblem(first, 'services-unsupported', /^h2 cannot call service addresses/)
  }))
