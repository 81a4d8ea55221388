/**
 * Runs agents with all their tables on the oldest nft that the manual names, and calls isolated services there. One
 * host has starling's own bridge, one has the operator's, and one has none.
 */

import assert from 'node:assert/strict'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { nftOf } from '../../../../setup/other-nft.ts'
import { dig } from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { run } from '../../../../simulations/lab/programs.ts'
import { kernelTableNames } from '../../../../src/adapters/firewall/managed-nft-table.ts'
import { listOwnNftTables } from '../../../../src/adapters/firewall/own-tables.ts'
import {
  scriptToReplaceTable,
  scriptToRewriteTableInPlace,
} from '../../../../src/adapters/firewall/table-script.ts'
import { trafficActivityTable } from '../../../../src/core/kernel/tables/activity.ts'
import { features } from '../../../../src/features/features.ts'
import { parsePrefixOrThrow } from '../../../core/fixtures.ts'
import {
  runShellCommand,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { writeLauncherWithCustomNft } from '../../../e2e/with-nft.ts'
import { projectRoot } from '../../../project-root.ts'
import {
  assertChecksAreHidden,
  assertProblemGetsReported,
  installCniRuntimeWithoutBridge,
  labelForAutomaticServiceAddress,
  pollUntilResultIs,
  startServiceContainer,
  waitForBackends,
} from '../../services/containers.ts'
import { PeerForServiceTests } from '../../services/peer.ts'
import { assertShutOut } from '../../services/shut-out.ts'

const commonOptions = `--seed 10.1.0.71 --cluster-key ${'5a'.repeat(32)} --masquerade --open-forward --allow-from 10.9.0.0/24,fd00:9::/64`
const featuresThatNeedBridge = '--dns --dns-resolver none --isolate projects'
const optionsByHost = new Map([
  ['h1', featuresThatNeedBridge],
  ['h2', `${featuresThatNeedBridge} --bridge operator0`],
  ['bare', '--bridge none --isolate off'],
])
const many = { count: 40 }

test('with the oldest nft', (t) =>
  withLab('oldest-nft', async (lab) => {
    const nft = await nftOf('bullseye')
    const manual = await readFile(join(projectRoot, 'docs/reference/requirements.md'), 'utf8')
    assert.ok(
      (await run([...nft, '--version'])).includes(` v${/need nft (\S+)/.exec(manual)?.[1]} `),
    )
    await lab.addLan(1)
    const hosts = [await lab.addHost(), await lab.addHost()] as const
    const [h1, h2] = hosts
    const outside = await lab.addHost('client')
    for (const host of lab.hosts) await lab.moveToLan(host, 1)
    const program = await writeLauncherWithCustomNft(nft, lab.directory)
    const start = (host: LabHost, path: string) => {
      const options = `${commonOptions} ${optionsByHost.get(host.name)} ${path}`
      return host.startAgent([...options.split(' '), ...dualStackPoolFlags], program)
    }
    await h2.ip('link add operator0 up type bridge')
    for (const host of hosts) {
      // By this chain the agent recognises a host with Docker, which gets more rules.
      await runShellCommand(host, 'iptables -N DOCKER')
      await start(host, '--tunnel always')
    }
    await waitUntilAllHealthy({ hosts: [...hosts] })
    const lan = 'starling.lan=10.1.0.200:80 [fd00:1::200]:80,53-54/udp;starling.check=8080'
    const api = {
      service: 'api.shop',
      labels: `${lan};starling.allow=10.1.0.71:81 [fd00:1::71]:81`,
    }
    const a = await startServiceContainer(h1, { name: 'a', ...api })
    const b = await startServiceContainer(h2, { name: 'b', ...api })
    const addresses = await waitForBackends(hosts, 'api.shop', 2)

    await t.test("a host's calls go only to the containers that admit it", async () => {
      const own = await PeerForServiceTests.start(h1.namespace, 'h1')
      for (const [at, to] of addresses.entries()) {
        assert.equal(await a.peer.respondingServers(to, many), 'a b')
        assert.equal(await own.respondingServers(to, many), 'a')
        assert.equal(await own.respondingServers(to, { ...many, port: 81 }), 'a b')
        const ofB = b.addresses[at] ?? ''
        await assertShutOut({
          client: own,
          requests: [{ to: ofB }],
          receivers: [b.namespace],
          follow: async () => assert.equal(await own.respondingServers(ofB, { port: 81 }), 'b'),
        })
      }
      await own.stop()
    })

    await t.test(
      "so do those of a container without a project, which cannot take a project's name",
      async () => {
        const plain = {
          service: 'api.shop.',
          labels: `${labelForAutomaticServiceAddress};starling.allow=ops`,
          isStandalone: true,
        } as const
        const c = await startServiceContainer(h1, { name: 'c', ...plain })
        const d = await startServiceContainer(h2, { name: 'd', ...plain })
        for (const to of await waitForBackends(hosts, plain.service, 2))
          assert.equal(await c.peer.respondingServers(to, many), 'c')
        await assertProblemGetsReported(
          h1,
          'service-name-taken',
          /the name api.shop does not lead to/,
        )
        const { answers } = await dig(h1, '169.254.83.53', 'api.shop.starling.internal')
        assert.deepEqual(answers, addresses.slice(0, 1))
        await Promise.all([c.stop(), d.stop()])
        await pollUntilResultIs(
          async () => (await h1.cli('services', plain.service, '--forget')).stdout,
          `forgot ${plain.service}\n`,
        )
      },
    )

    await t.test('a LAN address moves', async () => {
      const client = await PeerForServiceTests.start(outside.namespace, 'client')
      for (const [name, other] of [
        ['a', b],
        ['b', a],
      ] as const) {
        await other.peer.setHealthPortOpen(false)
        for (const to of ['10.1.0.200', 'fd00:1::200'])
          await pollUntilResultIs(() => client.respondingServers(to, { withinMs: 300 }), name)
        await other.peer.setHealthPortOpen(true)
      }
    })

    await t.test('a table gains a set while it is rewritten in place', async () => {
      const table = 'inet rewritten'
      await runShellCommand(outside, `nft 'table ${table} { set old { type ipv4_addr; }; }'`)
      const listing = await runShellCommand(outside, `nft list table ${table}`)
      const sets = ['old', 'new'].map((name) => ({
        name,
        type: 'type ipv4_addr',
        elements: ['10.9.0.1'],
      }))
      const file = join(lab.directory, 'rewritten.nft')
      await writeFile(file, scriptToRewriteTableInPlace(table, listing, { sets, chains: [] }, []))
      // With these settings glibc overwrites freed memory, so that nft crashes each time that it uses some.
      const strict = 'MALLOC_PERTURB_=165 GLIBC_TUNABLES=glibc.malloc.tcache_count=0'
      await runShellCommand(outside, `${strict} ${nft.join(' ')} -f ${file}`)
      assert.match(await runShellCommand(outside, `nft list set ${table} new`), /10\.9\.0\.1/)
    })

    await waitUntilAllHealthy({ hosts: [...hosts] })
    const bare = await lab.addHost('bare')
    const everyHost = [...hosts, bare]

    await t.test('a host without a bridge calls services, and serves one', async () => {
      await lab.moveToLan(bare, 1)
      await start(bare, '--tunnel always')
      await waitUntilReady([bare])
      await installCniRuntimeWithoutBridge(bare)
      const labels = 'starling.lan=10.1.0.201:80;starling.check=8080'
      const e = await startServiceContainer(bare, { name: 'e', service: 'web.blog', labels })
      for (const to of await waitForBackends(everyHost, 'web.blog', 1))
        for (const { peer } of [a, b, e]) assert.equal(await peer.respondingServers(to), 'e')
      await assertChecksAreHidden(e)
    })

    await t.test('every table loads with each kind of bridge', async () => {
      // This nft cannot make a table with an owner, which only the fast path needs.
      const all = listOwnNftTables(features)
        .filter(({ hasOwner }) => !hasOwner)
        .flatMap((table) => kernelTableNames('starling', table))
      const waitForTablesExcept = async (absent: RegExp) => {
        for (const host of everyHost) {
          let missing = all.filter(
            (name) => !absent.test(name) && !(host === bare && /-(dns|policy)$/.test(name)),
          )
          await until(
            () => `${host.name} has ${missing}`,
            async () => {
              const tables = await runShellCommand(host, 'nft list tables')
              missing = missing.filter((name) => !tables.includes(`table ${name}\n`))
              return missing.length === 0
            },
          )
        }
      }
      await waitForTablesExcept(/-(encrypt|paths)$/)
      for (const host of everyHost) await host.stopAgent()
      for (const host of everyHost) await start(host, '--encrypt required')
      await waitForConvergence(...everyHost)
      await waitForTablesExcept(/-(tunnel|paths)$/)
      // Only a larger cluster has this one, and only on hosts with a bridge.
      const groups = [['172.16.0.0/12', '10.9.0.0/16'], ['fd00:10::/48']].map((texts, at) => ({
        within: texts.map((text) => parsePrefixOrThrow(text)),
        length: at ? 64 : 22,
      }))
      const contents = trafficActivityTable.contents({
        groups,
        bridge: 'starling0',
        probePort: 7871,
      })
      const file = join(lab.directory, 'paths.nft')
      await writeFile(file, scriptToReplaceTable('inet starling-paths', contents))
      await runShellCommand(outside, `${nft.join(' ')} -f ${file}`)
      assert.deepEqual(
        everyHost
          .flatMap(({ logLines }) => logLines)
          .filter(({ code }) => code === 'firewall-failed'),
        [],
      )
    })
  }))
