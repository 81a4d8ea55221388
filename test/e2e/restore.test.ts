/** Puts old keys and old states back on real hosts, in a cluster that still has the latest release. */

import assert from 'node:assert/strict'
import { copyFile, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  latestReleaseCommit,
} from '../../simulations/chaos/earlier-version.ts'
import { labEnvironment, starlingExecutable } from '../../simulations/lab/agent-host.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { runAllowingFailure } from '../../simulations/lab/programs.ts'
import { backUp, keyFileOf, rotateKey, settingsFileOf, writeSettings } from './backups.ts'
import {
  fetchPeerNames,
  fetchProblems,
  isHealthy,
  routeDestinations,
  runShellCommand,
  statusOf,
  subnetOf,
  until,
  waitUntilReady,
  withLab,
} from './lab.ts'

test('hosts that go back in time', (t) =>
  withLab('back-in-time', async (lab) => {
    const released = await buildEarlierVersion(latestReleaseCommit)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const hosts = [
      await lab.addHost(),
      await lab.addHost(),
      await lab.addHost(),
      await lab.addHost(),
    ]
    const [a, old, c, stolen] = hosts as [LabHost, LabHost, LabHost, LabHost]
    const members = [a, old, c]
    const start = (host: LabHost, program = host === old ? released : starlingExecutable) =>
      host.startAgent(['--config', settingsFileOf(host)], program)
    const runOldCommand = (...args: string[]) =>
      runAllowingFailure([process.execPath, released, ...args, '--socket', old.socket])
    const allAreWell = async () => {
      for (const host of members) await until(`${host.name} is well`, () => isHealthy(host))
      for (const host of members) assert.deepEqual(await fetchPeerNames(host), ['h1', 'h2', 'h3'])
    }
    const switchOld = async (word: string) =>
      assert.equal((await runOldCommand('key', 'switch', word)).stderr, '')
    const rotateOnOld = async () =>
      /starling-key:\S+/.exec((await runOldCommand('key', 'rotate')).stdout)?.[0] ?? assert.fail()
    for (const host of hosts) {
      await writeSettings(host, a)
      await start(host, host === c || host === old ? released : starlingExecutable)
    }
    await waitUntilReady(hosts)
    const stolenSubnet = await subnetOf(stolen)
    await until('the released agent has stored all nodes', async () => {
      const known = await readFile(join(c.directory, 'state/known'), 'latin1').catch(() => '')
      return known.includes(stolenSubnet)
    })
    await c.stopAgent()
    const restore = await backUp(c)
    await start(c)
    await until('the upgraded host is well', () => isHealthy(c))

    await t.test("a lock-out wins against the released version's routine rotation", async () => {
      const routine = await rotateOnOld()
      const lockOut = await rotateKey([c], '--without', 'h4')
      assert.match((await c.cli('key', 'switch', routine)).stderr, /the one of this host wins/)
      await switchOld(lockOut)
      assert.equal((await a.cli('key', 'switch', lockOut)).stderr, '')
      await allAreWell()
    })

    await t.test('both versions take the lines of the other', async () => {
      const word = await rotateOnOld()
      for (const host of [a, c]) assert.equal((await host.cli('key', 'switch', word)).stderr, '')
      await allAreWell()
      await switchOld(await rotateKey([a, c]))
      await allAreWell()
    })

    await t.test('an old state with a copy of the key file admits no locked-out host', async () => {
      await c.stopAgent()
      await restore('state', 'settings')
      await copyFile(keyFileOf(a), keyFileOf(c))
      await start(c)
      await allAreWell()
      assert.ok(!(await routeDestinations(c)).includes(stolenSubnet))
    })

    await t.test(
      'the current line brings back a host that has missed several rotations',
      async () => {
        await c.stopAgent()
        await restore('state', 'settings')
        const after = c.logLines.length
        await start(c)
        await c.waitForNote('handshake-failed', { after })
        const { stdout: line } = await a.cli('key', 'show')
        assert.match((await c.cli('key', 'switch', line)).stdout, /locked out h4/)
        await allAreWell()
        assert.ok(!(await routeDestinations(c)).includes(stolenSubnet))
      },
    )

    await t.test('an old key file under a running agent shows at once', async () => {
      await restore('settings')
      assert.match((await fetchProblems(c)).get('key-file-changed') ?? '', /cluster\.key has an/)
      assert.match((await c.cli('key', 'rotate')).stderr, /does not use the key in/)
      assert.equal((await c.cli('key', 'switch', (await a.cli('key', 'show')).stdout)).stderr, '')
      assert.deepEqual([...(await fetchProblems(c))], [])
    })

    await t.test('a restart with the previous key file is reported', async () => {
      const previous = await readFile(keyFileOf(c))
      const word = await rotateKey([a, c])
      await switchOld(word)
      await allAreWell()
      await c.stopAgent()
      await writeFile(keyFileOf(c), previous)
      const after = c.logLines.length
      await start(c)
      await c.waitForNote('handshake-failed', { after })
      assert.ok((await fetchProblems(c)).has('key-restored'))
      assert.equal((await c.cli('key', 'switch', word)).stderr, '')
      await allAreWell()
    })

    await t.test('set changes a settings file that is a bind mount', async () => {
      const file = settingsFileOf(a)
      const setBehindMount = (mode: string, assignment: string) => {
        const script = `mount -o bind,${mode} ${file} ${file} && exec "$@"`
        const command = [process.execPath, starlingExecutable, 'set', assignment]
        const inNamespace = ['nsenter', `--net=/run/netns/${a.namespace}`, 'unshare', '--mount']
        const words = [...inNamespace, 'sh', '-c', script, 'sh', ...command, '--socket', a.socket]
        return runAllowingFailure(words, { env: labEnvironment })
      }
      assert.match((await setBehindMount('ro', 'metric=7')).stderr, /is mounted read-only/)
      assert.equal((await setBehindMount('rw', 'metric=7')).stderr, '')
      assert.match(await readFile(file, 'utf8'), /^metric: 7$/m)
    })
  }))

test('an agent without a settings file goes on requiring encryption after a restore', (t) =>
  withLab('still-required', async (lab) => {
    const hosts = [await lab.addHost(), await lab.addHost()]
    const [a, b] = hosts as [LabHost, LabHost]
    // A host that is its own only seed would not wait for the other, and would take the second step alone.
    const plain = ['--seed', a.address, '--seed', b.address]
    const staged = [...plain, '--encrypt', 'required', '--staged', 'encrypt']
    const waitingSettings = async () => (await until('the agent answers', () => statusOf(a))).staged
    await b.startAgent(plain)
    await a.startAgent(staged)
    await waitUntilReady(hosts)
    await a.stopAgent()
    const restore = await backUp(a, ['state'])

    await t.test('the kill switch of the first step does not count', async () => {
      await a.startAgent(staged)
      assert.deepEqual(await waitingSettings(), ['encrypt'])
    })

    await t.test('the kill switch of the second step does', async () => {
      await b.stopAgent()
      await b.startAgent(staged)
      await a.waitForNote('setting-in-effect')
      const listPools = () => runShellCommand(a, 'nft list set inet starling-encrypt pools4')
      await until('the pool is covered', async () => (await listPools()).includes('172.16.0.0/12'))
      for (const host of hosts) await host.stopAgent()
      await restore('state')
      await a.startAgent(staged)
      assert.deepEqual(await waitingSettings(), [])
      await b.startAgent(staged)
      await waitUntilReady(hosts)
      assert.match(await listPools(), /172\.16\.0\.0\/12/)
    })
  }))
