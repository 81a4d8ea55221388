/** Calls an isolated service through WireGuard and a relay. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addNatSite, addPublicHost } from '../../../e2e/internet.ts'
import { withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import {
  labelForAutomaticServiceAddress,
  setBridgeNetfilter,
  startServiceContainer,
  waitForBackends,
} from '../../services/containers.ts'
import { PeerForServiceTests } from '../../services/peer.ts'
import { assertShutOut } from '../../services/shut-out.ts'

test('isolation judges the callers of a service as those of its container', () =>
  withLab('services-policy', async (lab) => {
    const relay = await addPublicHost(lab, 1)
    const [home] = await addNatSite(lab, 2, 1)
    const [office] = await addNatSite(lab, 3, 1)
    assert.ok(home && office)
    const encrypted = ['--cluster-key', '5a'.repeat(32), '--encrypt', 'required']
    for (const host of lab.hosts) {
      await setBridgeNetfilter(host, 0)
      await host.startAgent([
        '--seed',
        '198.18.1.2',
        ...dualStackPoolFlags,
        ...encrypted,
        '--isolate',
        'projects',
      ])
    }
    await waitUntilAllHealthy(lab)
    const db = await startServiceContainer(home, {
      name: 'db',
      service: 'db.shop',
      labels: `${labelForAutomaticServiceAddress};starling.allow=web.blog:81`,
    })
    const addresses = await waitForBackends(lab.hosts, 'db.shop', 1)
    const own = await PeerForServiceTests.start(home.namespace, 'home')
    for (const to of addresses)
      for (const caller of [db.peer, own]) assert.equal(await caller.respondingServers(to), 'db')
    await own.stop()
    for (const host of lab.hosts) {
      const web = await startServiceContainer(host, { name: 'web', service: 'web.shop' })
      const blog = await startServiceContainer(host, { name: 'blog', service: 'web.blog' })
      for (const [at, to] of addresses.entries()) {
        assert.equal(await web.peer.call(to, { bytes: 20_000 }), `db<${web.addresses[at]}`)
        const callOpenPort = async () =>
          assert.equal(await blog.peer.call(to, { port: 81 }), `db<${blog.addresses[at]}`)
        await callOpenPort()
        await assertShutOut({
          client: blog.peer,
          requests: [{ to }, { to, isUdp: true }],
          receivers: [db.namespace],
          follow: callOpenPort,
        })
      }
      if (host !== relay) continue
      const { stdout } = await host.cli(
        'explain',
        blog.addresses[0] ?? '',
        'db.shop',
        '--port',
        '80',
      )
      assert.match(stdout, /address of the service db.shop.*WRONG .*nothing lets db.shop admit/s)
    }
    await waitUntilAllHealthy(lab)
  }))
