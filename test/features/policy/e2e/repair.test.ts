/** Damages the table of network policy in an agent's first run. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, fetchContainerPolicy } from './containers.ts'

test('the rules of network policy', (t) =>
  withLab('policy-repair', async (lab) => {
    const host = await lab.addHost()
    await host.startAgent(['--isolate', 'projects'])
    await waitUntilReady([host])
    const runtime = await CniRuntimeForPolicyTests.installOn(host)
    const db = await runtime.run('db.shop')
    const web = await runtime.run('web.shop')
    const blog = await runtime.run('web.blog')

    await t.test('come back after a flush of one set', async () => {
      const after = host.logLines.length
      await runShellCommand(host, 'nft flush set inet starling-policy ingress_isolated4')
      await host.waitForNote('firewall-restored', { after })
      await Promise.all([assertOpenPorts(blog, db, 'none'), assertOpenPorts(web, db, 'all')])
    })

    await t.test('are written again by resync, which keeps the count of drops', async () => {
      const handles = () =>
        runShellCommand(host, 'nft -as list chain inet starling-policy forward_ingress')
      const dropped = async () =>
        (await fetchContainerPolicy(host, 'db.shop'))?.ingress?.droppedPackets ?? 0
      const before = await handles()
      const count = await dropped()
      assert.ok(count > 0)
      await host.cli('resync')
      await until('the rules are new', async () => (await handles()) !== before)
      assert.ok((await dropped()) >= count)
    })

    await t.test(
      "lose another program's accept rule, and no chain is declared for that",
      async () => {
        const chains = await runShellCommand(host, 'nft list table inet starling-policy')
        const [, chain] = /chain (\S+) \{\s+type filter hook forward/.exec(chains) ?? []
        const events = await runShellCommand(
          host,
          `nft monitor > ${host.directory}/events & trap "kill $!" EXIT
        until grep -q probe ${host.directory}/events; do nft 'add table probe; delete table probe'; done
        nft insert rule inet starling-policy ${chain} iifname starling0 accept comment mesh
        until sed 1,/mesh/d ${host.directory}/events | grep -q 'add rule'; do sleep .1; done
        cat ${host.directory}/events`,
        )
        assert.doesNotMatch(events, /add chain/)
        await assertOpenPorts(blog, db, 'none')
      },
    )
  }))
