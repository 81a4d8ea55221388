/** Isolates projects on encrypted paths: one that is direct, and one through a relay. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addNatSite, addPublicHost } from '../../../e2e/internet.ts'
import { withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests } from './containers.ts'

test('a project admits only itself through WireGuard and a relay', () =>
  withLab('policy-relay', async (lab) => {
    const relay = await addPublicHost(lab, 1)
    const [home] = await addNatSite(lab, 2, 1)
    const [office] = await addNatSite(lab, 3, 1)
    assert.ok(home && office)
    const encrypted = ['--cluster-key', '5a'.repeat(32), '--encrypt', 'required']
    for (const host of lab.hosts)
      await host.startAgent([
        '--seed',
        '198.18.1.2',
        ...dualStackPoolFlags,
        ...encrypted,
        '--isolate',
        'projects',
      ])
    await waitUntilAllHealthy(lab)
    assert.match((await home.cli('status')).stdout, /a relay sees plaintext/)
    const db = await (await CniRuntimeForPolicyTests.installOn(home)).run('db.shop')
    for (const host of [relay, office]) {
      const runtime = await CniRuntimeForPolicyTests.installOn(host)
      const web = await runtime.run('web.shop')
      const blog = await runtime.run('web.blog')
      await Promise.all([assertOpenPorts(web, db, 'all'), assertOpenPorts(db, web, 'all')])
      await Promise.all([assertOpenPorts(blog, db, 'none'), assertOpenPorts(db, blog, 'none')])
    }
  }))
