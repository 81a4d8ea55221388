/** Tests that connections on the fast path survive what happens to a host and its network. */

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { ip } from '../../../../simulations/lab/iproute.ts'
import { runShellCommand, until } from '../../../e2e/lab.ts'
import { waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { type FastCluster, isolatingFlags, restartAgents, startAgent } from '../cluster.ts'
import { closeAll, connect } from '../containers.ts'
import { assertOnOrdinaryPath, nft, waitUntilOffloaded } from '../observer.ts'
import { waitForProgress } from '../talker.ts'

export async function testChanges(t: TestContext, cluster: FastCluster): Promise<void> {
  const { lab, hosts, router, first, near, far } = cluster
  const idle = await connect(first, far, ['tcp'])
  await waitUntilOffloaded(hosts, idle)
  for (const each of idle) await each.setIdle(true)
  const idleSinceMs = performance.now()
  const kinds = ['tcp', 'udp', 'one-way'] as const
  const connections = [
    ...(await connect(first, near, kinds)),
    ...(await connect(first, far, kinds)),
  ]

  await t.test('a flowtable whose nft was killed comes back', async () => {
    await waitUntilOffloaded(hosts, connections)
    const findOwner = () =>
      runShellCommand(first.host, `pgrep -P ${first.host.agentPid} -f interactive || true`)
    const owner = await until('nft runs', async () => Number(await findOwner()) || undefined)
    await runShellCommand(first.host, `kill -KILL ${owner} || true`)
    await until(
      'nft runs again',
      async () => ![0, owner].includes(Number(await findOwner())),
      5_000,
    )
    await waitUntilOffloaded(hosts, connections)
  })

  await t.test('connections move into the tunnel when the direct path breaks', async () => {
    const rules = 'ip saddr 172.16.0.0/12 drop; ip6 saddr fd00:10::/48 drop;'
    await nft(
      router,
      `table bridge fault { chain forward { type filter hook forward priority 0; ${rules} }; }`,
    )
    for (const to of near.addresses)
      await until('the route takes the tunnel', async () =>
        (await first.host.ip(`route get ${to}`)).includes('starling-x'),
      )
    await waitUntilOffloaded(hosts, connections)
    await nft(router, 'delete table bridge fault')
  })

  await t.test('connections survive a smaller MTU', async () => {
    await far.host.ip('link set eth0 mtu 1400')
    await ip(`-n ${router.namespace} link set ${far.host.port} mtu 1400`)
    await until(
      'the route has the new MTU',
      async () => /mtu lock 13[0-6]\d/.test(await first.host.ip(`route get ${far.addresses[0]}`)),
      90_000,
    )
    await waitUntilOffloaded(hosts, connections)
  })

  await t.test('connections survive a new uplink, which ends their tunnel', async () => {
    const { host } = far
    await ip(`-n ${router.namespace} link del ${host.port}`)
    await ip(
      `-n ${router.namespace} link add ${host.port} up master br1 type veth peer name eth1 netns ${host.namespace}`,
    )
    for (const command of [
      'link set eth1 up',
      'addr add 10.1.0.83/24 dev eth1',
      'addr add fd00:1::83/64 dev eth1 nodad',
      'route add default via 10.1.0.1',
      '-6 route add default via fd00:1::1',
    ])
      await host.ip(command)
    for (const to of first.addresses)
      await until(
        'the direct path is back',
        async () => (await host.ip(`route get ${to}`)).includes('eth1'),
        90_000,
      )
    await waitUntilOffloaded(hosts, connections)
  })

  await t.test('connections survive a crash, and switching the fast path off', async () => {
    await first.host.stopAgent('SIGKILL')
    await assertOnOrdinaryPath([first.host], connections)
    await startAgent(first.host, [])
    await waitUntilAllHealthy(lab)
    await assertOnOrdinaryPath([first.host], connections)
    assert.doesNotMatch(await nft(first.host, 'list tables'), /starling-fast/)
    await waitUntilOffloaded([near.host, far.host], connections)
  })

  await t.test('connections survive switching it on', async () => {
    await restartAgents([first.host, near.host], isolatingFlags)
    await waitUntilOffloaded(hosts, connections)
  })

  await closeAll(connections)

  await t.test('a connection resumes after a long silence', async () => {
    await sleep(Math.max(0, idleSinceMs + 35_000 - performance.now()))
    for (const each of idle) await each.setIdle(false)
    await waitForProgress(idle)
    await waitUntilOffloaded(hosts, idle)
    await closeAll(idle)
  })
}
