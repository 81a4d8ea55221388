/** Restarts and restores real hosts with isolated projects, and tests which packets pass afterwards. */

import assert from 'node:assert/strict'
import { copyFile, rm } from 'node:fs/promises'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import {
  backUp,
  keyFileOf,
  rotateKey,
  settingsFileOf,
  writeSettings,
} from '../../../e2e/backups.ts'
import {
  isHealthy,
  routeDestinations,
  runShellCommand,
  subnetOf,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, eventually } from './containers.ts'

/** Starts the agent, and waits until it has written the rules of network policy. */
async function start(host: LabHost): Promise<void> {
  const after = host.logLines.length
  await host.startAgent(['--config', settingsFileOf(host), ...flags])
  await host.waitForNote('policy-written', { after })
}

const flags = ['--dns', '--dns-resolver', 'none', '--join-timeout-ms', '1s', '--log-level', 'debug']

const namesOn = async (host: LabHost): Promise<string> => (await host.cli('names')).stdout

test('isolation after a restart or a restore', (t) =>
  withLab('earlier-policy', async (lab) => {
    const hosts = [await lab.addHost(), await lab.addHost(), await lab.addHost()]
    const [a, b, stolen] = hosts as [LabHost, LabHost, LabHost]
    const launch = (host: LabHost) => host.startAgent(['--config', settingsFileOf(host), ...flags])
    const areWell = async (...all: LabHost[]) => {
      for (const host of all) await until(`${host.name} is well`, () => isHealthy(host))
    }
    for (const host of hosts) {
      await writeSettings(host, a)
      await launch(host)
    }
    await waitUntilReady(hosts)
    const [onA, onB, onStolen] = await Promise.all(hosts.map(CniRuntimeForPolicyTests.installOn))
    assert.ok(onA && onB && onStolen)
    const db = await onA.run('db.shop')
    const api = await onB.run('api.shop')
    const blog = await onB.run('app.blog')
    const thief = await onStolen.run('worker.shop')
    await eventually(async () => assert.match(await namesOn(a), /worker\.shop/))
    await a.stopAgent()
    const restoreOpen = await backUp(a)
    await launch(a)
    await areWell(a)
    for (const host of hosts) {
      assert.equal((await host.cliInNamespace('set', 'isolate=projects')).stderr, '')
      await host.stopAgent()
      await launch(host)
    }
    await areWell(...hosts)
    await Promise.all([assertOpenPorts(thief, db, 'all'), assertOpenPorts(blog, db, 'none')])

    for (const evidence of ['the kernel', 'the settings directory'])
      await t.test(`${evidence} keeps isolation in effect for a state from before`, async () => {
        for (const host of hosts) await host.stopAgent()
        await restoreOpen('state')
        if (evidence === 'the kernel') await rm(`${settingsFileOf(a)}.enforced`)
        else await runShellCommand(a, 'nft flush ruleset')
        await start(a)
        await assertOpenPorts(blog, db, 'none')
        await Promise.all([b, stolen].map(start))
        await areWell(...hosts)
        await eventually(() => assertOpenPorts(api, db, 'all'))
      })

    await a.stopAgent()
    const restoreIsolated = await backUp(a)
    await start(a)

    await t.test('a restored state does not admit the container of a locked-out host', async () => {
      const subnet = await subnetOf(stolen)
      await rotateKey([b, a], '--without', stolen.name)
      await areWell(a, b)
      await a.stopAgent()
      await restoreIsolated('state', 'settings')
      await runShellCommand(a, 'nft flush ruleset')
      await copyFile(keyFileOf(b), keyFileOf(a))
      await start(a)
      await areWell(a, b)
      assert.ok(!(await routeDestinations(a)).includes(subnet))
      assert.doesNotMatch(await namesOn(a), /worker/)
      await Promise.all([assertOpenPorts(thief, db, 'none'), assertOpenPorts(api, db, 'all')])
    })

    for (const signal of ['SIGTERM', 'SIGKILL'] as const)
      await t.test(`after ${signal}, an address that has passed to blog stays out`, async () => {
        const web = await onB.run('web.shop')
        await assertOpenPorts(web, db, 'all')
        await a.stopAgent()
        await start(a)
        await web.stop()
        const heir = await onB.run('heir.blog', `IP=${web.addresses[0]}`)
        assert.deepEqual(heir.addresses, web.addresses)
        await eventually(async () => assert.match(await namesOn(a), /heir\.blog/))
        await eventually(() => assertOpenPorts(heir, db, 'none'))
        await b.stopAgent()
        await a.stopAgent(signal)
        await start(a)
        await Promise.all([assertOpenPorts(heir, db, 'none'), assertOpenPorts(api, db, 'all')])
        if (signal === 'SIGTERM') assert.match(await namesOn(a), /heir\.blog/)
        await start(b)
        await heir.stop()
      })

    await t.test('a container that the restored state does not know stays closed', async () => {
      const late = await onA.run('cache.shop')
      for (const host of [a, b]) await host.stopAgent()
      await restoreOpen('state')
      await start(a)
      await Promise.all([assertOpenPorts(blog, late, 'none'), assertOpenPorts(blog, db, 'none')])
      await start(b)
      await eventually(() => assertOpenPorts(api, db, 'all'))
      await assertOpenPorts(blog, late, 'none')
    })
  }))
