/** Tests what other hosts do and show while an agent is dead or frozen, and while its whole host is silent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { RouteMonitor } from '../../simulations/lab/route-monitor.ts'
import { startHosts, until, waitForConvergence, waitUntilReady, withLab } from './lab.ts'

/** A frozen agent is noticed only after its connections have timed out. */
const patienceMs = 120_000

test('routes stay while only an agent is down, and are unreachable while its host is', (t) =>
  withLab('agent-down', async (lab) => {
    const hosts = await waitUntilReady(await startHosts(lab, 3))
    const [h1, , h3] = hosts as [LabHost, LabHost, LabHost]
    const shows = (command: string, pattern: RegExp) => {
      let output = ''
      const matches = async () => {
        output = (await h1.cli(command)).stdout
        return pattern.test(output)
      }
      return until(() => `${command} shows ${pattern}:\n${output}`, matches, patienceMs)
    }
    const withoutRouteChanges = (action: () => Promise<void>) => async () => {
      const monitors = await Promise.all(
        hosts.map(({ namespace }) => RouteMonitor.start(namespace)),
      )
      await action()
      await waitForConvergence(...hosts)
      assert.deepEqual((await Promise.all(monitors.map((each) => each.stop()))).flat(), [])
    }

    await t.test(
      'a killed agent',
      withoutRouteChanges(async () => {
        await h3.stopAgent('SIGKILL')
        await shows('peers', /^h3 +agent down/m)
        await shows(
          'status',
          /the agent of h3 does not answer, but its host does.*found by h\d, h\d/,
        )
        await shows('status', / connected, 1 agent down/)
        await h3.startAgent(['--seed', h1.address])
        await shows('peers', /^h3 +connected/m)
      }),
    )

    await t.test(
      'a frozen agent',
      withoutRouteChanges(async () => {
        h3.signalAgent('SIGSTOP')
        await shows('peers', /^h3 +agent down/m)
        h3.signalAgent('SIGCONT')
        await shows('peers', /^h3 +connected/m)
      }),
    )

    await t.test('a silent host', async () => {
      await h3.disconnect()
      await shows('peers', /^h3 +host down \d+ s \(h\d, h\d/m)
      await shows('routes', /\/22 +h3 +unreachable +unreachable +in kernel/)
      await h3.reconnect()
      await until('the route leads to the host again', async () =>
        (await h1.routes()).some(({ gateway }) => gateway === h3.address),
      )
    })
  }))
