/** Gets real hosts stuck in changes of the key, and runs the commands that starling then advises. */

import assert from 'node:assert/strict'
import { appendFile, readFile, writeFile } from 'node:fs/promises'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { keyFileOf, rotateKey, settingsFileOf, writeSettings } from './backups.ts'
import {
  fetchPeerNames,
  fetchProblems,
  isHealthy,
  statusOf,
  until,
  waitUntilReady,
  withLab,
} from './lab.ts'

const start = (host: LabHost) => host.startAgent(['--config', settingsFileOf(host)])

/** Returns the flags of the `starling key rotate` command that a message advises. */
const advisedFlags = (message: string): string[] =>
  /starling key rotate ((?:--without \w+ ?)+)/.exec(message)?.[1]?.trim().split(' ') ??
  assert.fail(message)

async function assertOnlyMembers(members: readonly LabHost[]): Promise<void> {
  const names = members.map(({ name }) => name)
  for (const host of members) await until(`${host.name} is well`, () => isHealthy(host))
  for (const host of members) assert.deepEqual(await fetchPeerNames(host), names)
}

test('the advice leads out of a stuck rotation', (t) =>
  withLab('key-advice', async (lab) => {
    const hosts: LabHost[] = []
    while (hosts.length < 5) hosts.push(await lab.addHost())
    const [a, b, c, d, e] = hosts as [LabHost, LabHost, LabHost, LabHost, LabHost]
    for (const host of hosts) {
      await writeSettings(host, a)
      await start(host)
    }
    await waitUntilReady(hosts)

    await t.test('a host that has ignored eight rotations is locked out', async () => {
      for (let count = 0; count < 8; count += 1) await rotateKey([a, b, c, d])
      const { stderr } = await a.cli('evict', e.name)
      await rotateKey([a, b, c, d], ...advisedFlags(stderr))
      await assertOnlyMembers([a, b, c, d])
    })

    await t.test('two lock-outs at once end with both hosts out', async () => {
      await rotateKey([a], '--without', c.name)
      const { stderr } = await a.cli('key', 'switch', await rotateKey([b], '--without', d.name))
      await rotateKey([a, b], ...advisedFlags(stderr))
      await assertOnlyMembers([a, b])
    })

    await t.test('a rotation helps if all hosts are back on an old key', async () => {
      const previous = await readFile(keyFileOf(a))
      await rotateKey([a, b])
      await assertOnlyMembers([a, b])
      for (const host of [a, b]) await host.stopAgent()
      for (const host of [a, b]) {
        await writeFile(keyFileOf(host), previous)
        await start(host)
      }
      await waitUntilReady([a, b])
      assert.ok((await fetchProblems(a)).has('key-restored'))
      await rotateKey([a, b])
      await assertOnlyMembers([a, b])
    })
  }))

test('an invitation does not undo a lock-out', () =>
  withLab('rival-invitation', async (lab) => {
    const hosts: LabHost[] = []
    while (hosts.length < 5) hosts.push(await lab.addHost())
    const [a, b, c, d, e] = hosts as [LabHost, LabHost, LabHost, LabHost, LabHost]
    for (const host of hosts) {
      await writeSettings(host, a)
      // Without a bridge, `up` sets no runtime up.
      await appendFile(settingsFileOf(host), `bridge: none\nsocket: ${host.socket}\n`)
      await start(host)
    }
    await waitUntilReady(hosts)
    const up = (host: LabHost, ...flags: string[]) =>
      host.cliInNamespace('up', '--json', '--config', settingsFileOf(host), ...flags)
    const invite = async (host: LabHost): Promise<string> => {
      const { stdout, stderr } = await up(host)
      return JSON.parse(stdout).invitation ?? assert.fail(stderr)
    }
    // Without a bridge no path is tested, so `up` would wait for the end of the rotation.
    const inviteDuringRotation = async (host: LabHost): Promise<string> => {
      await host.stopAgent()
      const invitation = await invite(host)
      await start(host)
      await until('the agent answers', () => statusOf(host))
      return invitation
    }
    await rotateKey([a], '--without', d.name)
    const key = await readFile(keyFileOf(a), 'utf8')
    await rotateKey([b], '--without', c.name, e.name)
    const { stderr } = await up(a, '--join', await inviteDuringRotation(b))
    assert.equal(await readFile(keyFileOf(a), 'utf8'), key)
    assert.ok(!(await fetchPeerNames(a)).includes(d.name))

    await rotateKey([a], ...advisedFlags(stderr))
    assert.equal((await up(b, '--join', await inviteDuringRotation(a))).stderr, '')
    await assertOnlyMembers([a, b])
    const { stdout } = await a.cli('key')
    for (const { name } of [c, d, e])
      assert.match(stdout, new RegExp(`^locked out.*${name}\\s`, 'ms'))

    // The invitation now has the line of the finished rotation.
    assert.equal((await up(c, '--join', await invite(a))).stderr, '')
    await until('the host is back', async () => !(await a.cli('key')).stdout.includes(`${c.name} `))
  }))
