/** Runs an agent with Debian 13's nft beside this machine's, which is too old for some of its sets, and the reverse. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nftOf } from '../../../../setup/other-nft.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { fetchProblems, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { writeLauncherWithCustomNft } from '../../../e2e/with-nft.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests } from '../../policy/e2e/containers.ts'

const everyTable = [
  ...dualStackPoolFlags,
  '--masquerade',
  '--tunnel',
  'always',
  '--dns',
  '--dns-resolver',
  'none',
  '--isolate',
  'projects',
]

test('versions of nft', (t) =>
  withLab('nft-versions', async (lab) => {
    const old = await lab.addHost()
    const recent = await lab.addHost()
    const nft = await nftOf('trixie')
    await old.startAgent(everyTable)
    await recent.startAgent(
      [...everyTable, '--seed', old.address],
      await writeLauncherWithCustomNft(nft, recent.directory),
    )
    await waitUntilAllHealthy(lab)

    await t.test('a newer one isolates, and an older one still reads all sets', async () => {
      const here = await CniRuntimeForPolicyTests.installOn(recent)
      const there = await CniRuntimeForPolicyTests.installOn(old)
      const db = await here.run('db.shop')
      const web = await there.run('web.shop')
      const blog = await here.run('web.blog')
      await assertOpenPorts(web, db, 'all')
      await assertOpenPorts(db, blog, 'none')
      const listing = await runInNamespace(recent.namespace, 'nft', 'list', 'ruleset')
      assert.match(listing, /^\t\ttypeof iifname \. ether saddr \. ip6 saddr$/m)
      assert.doesNotMatch(listing, /^\t\ttype (?!filter|nat)/m)
    })

    await t.test(
      'status names the cause if a newer one crashes it, until the set is gone',
      async () => {
        const foreign = 'add table inet host; add set inet host blocked { type ipv4_addr; }'
        await runInNamespace(old.namespace, ...nft, `${foreign}; delete table inet starling`)
        await until('it is reported', async () => (await fetchProblems(old)).get('firewall-failed'))
        const { stdout } = await old.cli('status')
        assert.match(stdout, /nft crashes, as versions before 1\.1\.2 do once a later one has made/)
        assert.match(stdout, /upgrade the host's nftables/)
        await runInNamespace(old.namespace, ...nft, 'delete table inet host')
        await until('it ends', async () => (await fetchProblems(old)).size === 0)
        await waitUntilReady([old])
      },
    )
  }))
