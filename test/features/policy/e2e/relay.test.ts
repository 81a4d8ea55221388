/** Isolates projects on encrypted paths: one that is direct, and one through a relay. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addServer, addSite } from '../../../e2e/internet.ts'
import { withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { assertPasses, PolicyTestRuntime } from './containers.ts'

test('a project admits only itself through WireGuard and a relay', () =>
  withLab('policy-relay', async (lab) => {
    const relay = await addServer(lab, 1)
    const [home] = await addSite(lab, 2, 1)
    const [office] = await addSite(lab, 3, 1)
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
    const db = await (await PolicyTestRuntime.on(home)).run('db.shop')
    for (const host of [relay, office]) {
      const runtime = await PolicyTestRuntime.on(host)
      const web = await runtime.run('web.shop')
      const blog = await runtime.run('web.blog')
      await Promise.all([assertPasses(web, db, 'all'), assertPasses(db, web, 'all')])
      await Promise.all([assertPasses(blog, db, 'none'), assertPasses(db, blog, 'none')])
    }
  }))
