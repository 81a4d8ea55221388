/** Checks by packets what hosts without the setting `isolate` enforce, and that they have no rules until then. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { fetchProblems, runShellCommand, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, eventually } from './containers.ts'

const hasRules = async (host: LabHost): Promise<boolean> =>
  /policy$/m.test(await runShellCommand(host, 'nft list tables'))

test('what is declared is enforced', (t) =>
  withLab('own-declared', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const options = ['--seed', h1.address, ...dualStackPoolFlags]
    for (const host of [h1, h2]) await host.startAgent(options)
    await waitUntilReady([h1, h2])
    const near = await CniRuntimeForPolicyTests.installOn(h1)
    const far = await CniRuntimeForPolicyTests.installOn(h2)
    const web = await near.run('web.shop')
    const blog = await near.run('web.blog')
    const stranger = await far.run('stranger')

    await t.test('hosts with nothing to isolate have no rules', async () => {
      await Promise.all([assertOpenPorts(blog, web, 'all'), assertOpenPorts(stranger, web, 'all')])
      assert.deepEqual([await hasRules(h1), await hasRules(h2)], [false, false])
    })

    const db = await near.run('db.shop', 'starling.allow=backup.ops:5432/tcp')

    await t.test('a label closes a container, without br_netfilter', async () => {
      await Promise.all([
        assertOpenPorts(blog, db, 'none'),
        assertOpenPorts(stranger, db, 'none'),
        assertOpenPorts(web, db, 'all'),
        assertOpenPorts(db, blog, 'all'),
        assertOpenPorts(stranger, web, 'all'),
      ])
      assert.doesNotMatch(await h1.ip('-d link show starling0'), /nf_call_iptables 1/)
      assert.equal(await hasRules(h2), false)
      await waitUntilAllHealthy(lab)
    })

    /** Sends datagrams from the addresses of `victim`, and returns the sources that `db` has seen. */
    const forge = async (forger: typeof web, victim: typeof web) => {
      const change = (verb: string, flags = '') =>
        runShellCommand(
          forger,
          victim.addresses
            .map(
              (each) =>
                `ip addr ${verb} ${each}/${each.includes(':') ? 128 : 32} dev eth0 ${flags}`,
            )
            .join(';'),
        )
      await change('add', 'preferred_lft 0')
      db.tester.incomingSources.length = 0
      await forger.tester.testConnections(
        victim.addresses.map((from, at) => ({
          from,
          to: db.addresses[at] ?? '',
          protocol: 'udp',
          port: 80,
          isExpected: false,
        })),
      )
      await change('del')
      return db.tester.incomingSources
    }

    await t.test("no container gets in with an admitted one's address", async () => {
      assert.deepEqual(await forge(blog, web), [])
      assert.deepEqual(await forge(stranger, web), [])
    })

    await t.test('the host of an admitted container guards its address', async () => {
      const app = await far.run('app.shop')
      const backup = await far.run('backup.ops')
      await Promise.all([assertOpenPorts(app, db, 'all'), assertOpenPorts(backup, db, '5432/tcp')])
      assert.deepEqual(await forge(stranger, app), [])
    })

    await t.test(
      'a host without the setting follows a cluster that isolates projects',
      async () => {
        const h3 = await lab.addHost()
        await h3.startAgent([...options, '--isolate', 'projects'])
        await eventually(() => assertOpenPorts(blog, web, 'none'))
        const h4 = await lab.addHost()
        await h4.startAgent(options)
        await waitUntilReady([h4])
        const first = await (await CniRuntimeForPolicyTests.installOn(h4)).run('first.wiki')
        await assertOpenPorts(stranger, first, 'none')
      },
    )

    await t.test('only isolate: off ends it', async () => {
      await h1.stopAgent()
      await h1.startAgent([...options, '--isolate', 'off'])
      await eventually(() => assertOpenPorts(stranger, db, 'all'))
      assert.match((await fetchProblems(h1)).get('label-ignored') ?? '', /db\.shop/)
    })
  }))
