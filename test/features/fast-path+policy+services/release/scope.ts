/** Tests which connections take the fast path, and what the operator sees of them. */

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { runShellCommand, until } from '../../../e2e/lab.ts'
import { waitForBackends } from '../../services/containers.ts'
import { type FastCluster, metricsAddress } from '../cluster.ts'
import { closeAll, connect, inJob, startContainer } from '../containers.ts'
import { waitUntilOffloaded } from '../observer.ts'

export async function testScope(t: TestContext, cluster: FastCluster): Promise<void> {
  const { hosts, first, near, far } = cluster

  await t.test('connections between containers take it, and the agent shows them', async () => {
    const connections = [...(await connect(first, near)), ...(await connect(first, far))]
    await waitUntilOffloaded(hosts, connections)
    const [from = '', to = ''] = [first, far].map(({ addresses }) => addresses[1])
    const isShown = async () => {
      const { fastPath } = await first.host.callApi('Status')
      const { hops } = await first.host.callApi('ExplainPath', { from, to })
      const steps = hops.flatMap((hop) => hop.steps).map(({ message }) => message)
      const metrics = await runShellCommand(far.host, `busybox wget -qO- ${metricsAddress}/metrics`)
      return (
        fastPath?.connections === 8 &&
        steps.filter((step) => step.startsWith('the fast path carries 2 connections')).length ===
          2 &&
        /^starling_fast_path_connections 4$/m.test(metrics)
      )
    }
    await until('status, explain and the metric count the connections', isShown)
    await closeAll(connections)
  })

  await t.test(
    'a large echo, in both directions at once, arrives intact, also where checksums are verified',
    async () => {
      const setChecksumOffload = async (state: string) => {
        for (const { namespace } of [...hosts, first, near, far])
          await runInNamespace(namespace, 'ethtool', '-K', 'eth0', 'tx', state, 'rx', state)
      }
      for (const state of ['off', 'on']) {
        await setChecksumOffload(state)
        for (const to of [...near.addresses, ...far.addresses])
          for (const size of [{ bytes: state === 'on' ? 16_000_000 : 1_000_000 }, {}])
            assert.equal(await first.talker.ask({ type: 'transfer', to, ...size }), true, to)
      }
      for (const { namespace } of [...hosts, first, near, far])
        assert.doesNotMatch(await runInNamespace(namespace, 'nstat', '-as'), /CsumErrors/)
    },
  )

  await t.test('a connection to a service takes it, and follows its containers', async () => {
    const labels = `${inJob('shop', 'api')};starling.address=auto`
    const backend = await startContainer(far.host, labels)
    const addresses = await waitForBackends([first.host], 'api.shop', 1)
    const udp = await connect(first, { ...backend, addresses }, ['udp'])
    const tcp = await connect(first, { ...backend, addresses }, ['tcp'])
    await waitUntilOffloaded(hosts, [...udp, ...tcp])
    await closeAll(tcp)
    const successor = await startContainer(near.host, labels)
    await backend.stop()
    await waitUntilOffloaded(hosts, udp)
    await closeAll(udp)
    await successor.stop()
    await until('the service is forgotten', () =>
      first.host.callApi('ForgetService', { name: 'api.shop' }).catch(() => undefined),
    )
  })

  await t.test("CNI's bandwidth limits apply in both directions", async () => {
    const bytes = 200_000
    const bitsPerSecond = 800_000
    for (const direction of ['ingress', 'egress']) {
      const bandwidth = { [`${direction}Rate`]: bitsPerSecond, [`${direction}Burst`]: 160_000 }
      const limited = await startContainer(near.host, inJob('shop'), { bandwidth })
      const [to = ''] = limited.addresses
      const connection = await first.talker.open(limited.talker, { kind: 'udp', to })
      await until('the connection is offloaded', async () =>
        (await runShellCommand(near.host, `conntrack -L -d ${to}`)).includes('[OFFLOAD]'),
      )
      await connection.close()
      const fromMs = performance.now()
      assert.equal(await first.talker.ask({ type: 'transfer', to, bytes }), true)
      assert.ok(performance.now() - fromMs > 0.8 * ((8_000 * bytes) / bitsPerSecond), direction)
      await limited.stop()
    }
  })
}
