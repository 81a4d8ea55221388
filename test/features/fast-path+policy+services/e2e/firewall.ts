/** Tests that the fast path leaves the operator's firewall in force. security.ts runs this. */

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { ip } from '../../../../simulations/lab/iproute.ts'
import { runShellCommand, subnetOf, until } from '../../../e2e/lab.ts'
import type { FastCluster } from '../cluster.ts'
import { closeAll, connect } from '../containers.ts'
import {
  assertEndWithinTwoSeconds,
  assertOnOrdinaryPath,
  nft,
  waitUntilOffloaded,
} from '../observer.ts'
import { progressOf, Talker } from '../talker.ts'

export async function testFirewall(t: TestContext, cluster: FastCluster): Promise<void> {
  const { hosts, router, first, near, far } = cluster

  await t.test('traffic of the LAN, of the outside and of hosts never takes it', async () => {
    const outside = await Talker.start(router.namespace)
    const host = await Talker.start(far.host.namespace)
    // The router sends from an address of the pool that no node has claimed.
    const foreign = '172.31.255.1'
    await ip(`-n ${router.namespace} addr add ${foreign} dev lo`)
    await ip(
      `-n ${router.namespace} route add ${await subnetOf(first.host)} via 10.1.0.71 src ${foreign}`,
    )
    const connections = [
      ...(await connect(first, { talker: outside, addresses: ['10.1.0.1', 'fd00:1::1'] })),
      ...(await connect({ talker: outside }, { ...first, addresses: first.addresses.slice(0, 1) })),
      ...(await connect({ talker: host }, first)),
    ]
    await assertOnOrdinaryPath([first.host], connections)
    await closeAll(connections)
    await ip(`-n ${router.namespace} addr del ${foreign} dev lo`)
    await Promise.all([outside.stop(), host.stop()])
  })

  await t.test('replies that the firewall drops do not slip through', async () => {
    const rule = 'type filter hook forward priority 100; udp sport 7000 drop;'
    await nft(first.host, `table inet operator { chain forward { ${rule} }; }`)
    const connections = await connect(first, near, ['udp'])
    await until('the requests arrive', async () => {
      const { received } = await near.talker.report()
      return connections.every(({ request }) => (received[request.port] ?? 0) > 5)
    })
    assert.deepEqual(await progressOf(connections), [0, 0])
    await closeAll(connections)
    await nft(first.host, 'delete table inet operator')
  })

  await t.test('a new rule or a new element of a set ends a running connection', async () => {
    const [client = ''] = first.addresses
    await nft(
      near.host,
      `table inet operator {
        set banned { type ipv4_addr; }
        chain forward { type filter hook forward priority 0; ip saddr @banned drop; }
      }`,
    )
    const rule = `FORWARD -s ${client} -j DROP`
    for (const [ban, lift] of [
      [`iptables-nft -I ${rule}`, `iptables-nft -D ${rule}`],
      [`nft add element inet operator banned { ${client} }`, 'nft delete table inet operator'],
      [`iptables-legacy -t mangle -I ${rule}`, `iptables-legacy -t mangle -D ${rule}`],
    ] as const) {
      const connections = await connect(first, { ...near, addresses: near.addresses.slice(0, 1) })
      await waitUntilOffloaded(hosts, connections)
      await runShellCommand(near.host, ban)
      await assertEndWithinTwoSeconds(connections)
      await closeAll(connections)
      await runShellCommand(near.host, lift)
    }
  })
}
