/** Checks by packets that a connection is judged once, and again after each change of the rules. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import {
  CniRuntimeForPolicyTests,
  type ContainerForPolicyTests,
  canConnect,
  eventually,
} from './containers.ts'

test('a connection to an isolated container', (t) =>
  withLab('judged-once', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    for (const host of [h1, h2]) await host.startAgent(['--seed', h1.address])
    await waitUntilReady([h1, h2])
    const near = await CniRuntimeForPolicyTests.installOn(h1)
    const far = await CniRuntimeForPolicyTests.installOn(h2)
    const db = await near.run('db.bank', 'starling.allow=my-shop')
    const clients = [await near.run('web.My-Shop'), await far.run('job.My-Shop')]
    const stranger = await far.run('stranger')
    const [to = ''] = db.addresses
    const expect = async (from: ContainerForPolicyTests, passes: boolean, kept?: string) =>
      assert.equal(
        await canConnect(from, { to, port: 80, protocol: 'tcp', ...(kept && { kept }) }, passes),
        passes,
      )
    const markIn = async (table: string) =>
      /ct mark \w+ accept/.exec(
        await runShellCommand(h1, `nft list table inet starling-${table}`),
      )?.[0]
    const untilMarksAgree = () =>
      until('both tables have the same mark', async () => {
        const mark = await markIn('policy')
        return mark !== undefined && mark === (await markIn('forward'))
      })
    /** Changes the table while the agent cannot repair it. */
    const whileDamaged = async (command: string, act: () => Promise<unknown>) => {
      const after = h1.logLines.length
      h1.signalAgent('SIGSTOP')
      await runShellCommand(h1, `nft ${command}`)
        .then(act)
        .finally(() => h1.signalAgent('SIGCONT'))
      await h1.waitForNote('firewall-restored', { after })
    }
    const assertJudgedOnce = async () => {
      await untilMarksAgree()
      for (const client of clients) await expect(client, true, 'running')
      await whileDamaged('flush map inet starling-policy ingress4', async () => {
        for (const client of clients) {
          await expect(client, true, 'running')
          await expect(client, false)
        }
      })
    }
    for (const client of clients) await eventually(() => expect(client, true))

    await t.test('meets the rules only once', assertJudgedOnce)

    await t.test('does so again after a change of the forward table', async () => {
      await untilMarksAgree()
      const before = await markIn('forward')
      await (await lab.addHost()).startAgent(['--seed', h1.address])
      await until('the forward table changes', async () => (await markIn('forward')) !== before)
      await assertJudgedOnce()
    })

    await t.test('ends if it has got in while the table was damaged', async () => {
      await untilMarksAgree()
      await whileDamaged('flush set inet starling-policy ingress_isolated4', () =>
        expect(stranger, true, 'smuggled'),
      )
      await untilMarksAgree()
      await expect(stranger, false, 'smuggled')
    })

    await t.test('ends with its permission, even if it is idle meanwhile', async () => {
      await untilMarksAgree()
      for (const client of clients) await expect(client, true, 'running')
      // The project with the exact name takes the others' place.
      const exact = await far.run('web.my-shop')
      await eventually(() => expect(exact, true))
      await untilMarksAgree()
      for (const client of clients) await expect(client, false, 'running')
    })
  }))
