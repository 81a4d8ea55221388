/** Upgrades a cluster that isolates projects, host by host. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  lastReleaseWithoutServices,
} from '../../../../simulations/chaos/earlier-version.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { fetchProblems, runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import {
  assertOpenPorts,
  CniRuntimeForPolicyTests,
  type ContainerForPolicyTests,
  canConnect,
  eventually,
} from './containers.ts'

async function segmentsOf(
  container: ContainerForPolicyTests,
): Promise<Record<'sent' | 'received', number>> {
  const values = (await runShellCommand(container, 'grep ^Tcp: /proc/net/snmp | tail -1'))
    .split(' ')
    .map(Number)
  const [received = 0, first = 0, again = 0] = values.slice(10)
  return { received, sent: first + again }
}

test('a rolling upgrade drops no admitted packet, and then tells projects apart', (t) =>
  withLab('policy-upgrade', async (lab) => {
    const released = await buildEarlierVersion(lastReleaseWithoutServices)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const hosts = [await lab.addHost(), await lab.addHost()] as const
    const options = [
      '--seed',
      hosts[0].address,
      '--isolate',
      'projects',
      '--dns',
      '--dns-resolver',
      'none',
      '--log-level',
      'debug',
    ]
    for (const host of hosts) await host.startAgent(options, released)
    await waitUntilReady(hosts)
    const runtimes = [
      await CniRuntimeForPolicyTests.installOn(hosts[0]),
      await CniRuntimeForPolicyTests.installOn(hosts[1]),
    ]
    const onBoth = async (args: string) => {
      const all = runtimes.map((each) => each.attach(`NOMAD_GROUP_NAME=web;${args}`))
      return (await Promise.all(all)) as [ContainerForPolicyTests, ContainerForPolicyTests]
    }
    const billing = await onBoth('NOMAD_NAMESPACE=default;NOMAD_JOB_ID=Billing')
    const launch = await onBoth('NOMAD_NAMESPACE=default;NOMAD_JOB_ID=backup/periodic-1798500000')
    const shop = await onBoth('NOMAD_NAMESPACE=prod;NOMAD_JOB_ID=shop;starling.allow=web.billing')
    const till = await onBoth('NOMAD_NAMESPACE=default;NOMAD_JOB_ID=касса')
    const jobs = [billing, launch, shop, till]
    const pairs = [
      ...jobs.flatMap(([a, b]) => [[a, b] as const, [b, a] as const]),
      [billing[0], shop[1]] as const,
      [billing[1], shop[0]] as const,
    ]
    const callAll = () =>
      Promise.all(
        pairs.map(
          ([
            from,
            {
              addresses: [to = ''],
            },
          ]) => canConnect(from, { to, port: 80, protocol: 'tcp', kept: to }, true),
        ),
      )
    assert.ok((await callAll()).every(Boolean))
    const lost = async () => {
      const counts = await Promise.all(jobs.flat().map(segmentsOf))
      return counts.reduce((sum, { sent, received }) => sum + sent - received, 0)
    }
    // The first segments may have come before the rules. The count is exact once the last acknowledgements have arrived.
    const lostBefore = await until('the connections rest', async () => {
      const one = await lost()
      const two = await lost()
      return one === two && { count: one }
    })
    const upgrade = async (host: LabHost) => {
      await host.stopAgent()
      const after = host.logLines.length
      await host.startAgent(options)
      await host.waitForNote('policy-written', { after })
      await waitUntilReady(hosts)
    }
    for (const host of hosts) {
      let isOver = false
      const upgrading = upgrade(host).finally(() => {
        isOver = true
      })
      do assert.ok((await callAll()).every(Boolean))
      while (!isOver)
      await upgrading
    }
    assert.ok((await callAll()).every(Boolean))
    await eventually(async () => assert.equal(await lost(), lostBefore.count))

    const [near, far] = runtimes as [CniRuntimeForPolicyTests, CniRuntimeForPolicyTests]
    const namesake = await far.run('web.billing')
    const colleague = await near.run('db.Billing')
    await eventually(() =>
      Promise.all([
        assertOpenPorts(namesake, billing[0], 'none'),
        assertOpenPorts(namesake, till[0], 'none'),
        assertOpenPorts(colleague, billing[1], 'all'),
      ]),
    )
    const problem = await until('status names both', async () =>
      (await fetchProblems(hosts[0])).get('names-collide'),
    )
    assert.match(problem, /"Billing", "billing" share the DNS name billing/)
  }))
