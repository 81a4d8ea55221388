/** Tests LAN addresses beside other machines and other services, in both families. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { fetchProblems, runShellCommand, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import {
  assertProblemGetsReported,
  pollUntilResultIs,
  startServiceContainer,
} from '../containers.ts'
import { PeerForServiceTests } from '../peer.ts'

const options = ['--seed', '10.1.0.71', ...dualStackPoolFlags, '--masquerade']
const addresses = ['10.1.0.200', 'fd00:1::200']
const labelled = (service: string, ports: string) => ({
  service,
  labels: `starling.lan=10.1.0.200:${ports} [fd00:1::200]:${ports};starling.check=8080`,
})
const api = labelled('api.shop', '80,80/udp')

const heldBy = async (host: LabHost): Promise<number> =>
  (await host.ip('address show dev eth0')).match(/[.:]200\//g)?.length ?? 0

/** Waits until the host has refused so many addresses for this cause. */
async function refuses(host: LabHost, cause: RegExp, count = 2): Promise<void> {
  let messages: string[] = []
  await until(
    () => `${cause}, not ${messages}`,
    async () => {
      messages = (await host.callApi('Status')).problems.map(({ message }) => message)
      return messages.filter((message) => cause.test(message)).length === count
    },
  )
}

test('a LAN address', (t) =>
  withLab('services-guest', async (lab) => {
    await lab.addLan(1)
    const hosts = [await lab.addHost(), await lab.addHost()] as const
    const [h1, h2] = hosts
    const nas = await lab.addHost('nas')
    for (const host of lab.hosts) await lab.moveToLan(host, 1)
    await h1.ip('-6 address flush dev eth0 scope link')
    for (const host of hosts) await host.startAgent(options)
    await waitUntilAllHealthy({ hosts: [...hosts] })
    const client = await PeerForServiceTests.start(nas.namespace, 'nas')
    const answers = async (name: string, port = 80) => {
      for (const to of addresses)
        await pollUntilResultIs(() => client.respondingServers(to, { port, withinMs: 300 }), name)
    }
    for (const each of addresses)
      await h1.ip(`neighbour add ${each} lladdr 02:00:00:00:00:09 dev eth0 nud permanent`)
    const a = await startServiceContainer(h1, { name: 'a', ...api })

    await t.test('is never that of a gateway, a node or the network', async () => {
      await h1.ip('route add 10.7.0.0/24 via 10.1.0.7')
      await h1.ip('route add fd00:7::/64 nexthop via fd00:1::7 nexthop via fd00:1::8')
      const all = [7, 71, 72, 0].flatMap((end) => [`10.1.0.${end}:80`, `[fd00:1::${end}]:80`])
      const labels = `starling.lan=10.1.0.255:80 ${all.join(' ')}`
      const wrong = await startServiceContainer(h1, { name: 'x', service: 'wrong.shop', labels })
      await refuses(h1, /[.:]7, because it is a gateway/)
      await refuses(h1, /71, because this host has it for another purpose/)
      await refuses(h1, /72, because it belongs to the node h2/)
      await refuses(h1, /because it is the network address/)
      await refuses(h1, /255, because it is the broadcast address of 10.1.0.0\/24/, 1)
      const own = await PeerForServiceTests.start(h1.namespace, 'h1')
      assert.equal(await client.respondingServers('10.1.0.71'), 'h1')
      await Promise.all([own.stop(), wrong.stop()])
    })

    await t.test('is probed and announced by a host without a link-local address', async () => {
      await nas.ip('address add fd00:1::210/64 dev eth0 nodad')
      await nas.ip('neighbour add fd00:1::211 lladdr 02:00:00:00:00:09 dev eth0 nud stale')
      const labels = 'starling.lan=[fd00:1::210]:80 [fd00:1::211]:80'
      const both = await startServiceContainer(h1, { name: 'y', service: 'both.shop', labels })
      const mac = /ether (\S+)/.exec(await h1.ip('link show eth0'))?.[1] ?? ''
      await until('the free address is announced', async () => {
        assert.doesNotMatch(await h1.ip('address show dev eth0'), /::210\/|fe80:/)
        return (await nas.ip('neighbour show fd00:1::211')).includes(mac)
      })
      await refuses(h1, /::210, because another machine answers/, 1)
      assert.equal(await client.respondingServers('fd00:1::211'), 'y')

      await runShellCommand(
        h1,
        `nft 'table ip6 own { chain out { type filter hook output priority 0; udp dport 9 counter drop; }; }'`,
      )
      await assertProblemGetsReported(h1, 'services-failed', /eth0 has no link-local address/)
      await until('the problem has lasted through further probes', async () => {
        assert.ok((await fetchProblems(h1)).has('services-failed'))
        return /packets ([5-9]|\d\d)/.test(await runShellCommand(h1, 'nft list table ip6 own'))
      })
      await runShellCommand(h1, 'nft delete table ip6 own')
      await both.stop()
    })

    await t.test('leaves a permanent neighbour entry alone', async () => {
      await answers('a')
      assert.equal((await h1.ip('neighbour')).match(/200 .*:09 PERMANENT/g)?.length, 2)
      for (const each of addresses) await h1.ip(`neighbour del ${each} dev eth0`)
    })

    const admin = await startServiceContainer(h2, {
      name: 'admin',
      ...labelled('admin.shop', '81'),
    })
    const neighbour = await startServiceContainer(h1, { name: 'n', service: 'n.shop' })
    const flows = [client, neighbour.peer].flatMap((peer) =>
      addresses.map(
        (to) => () => peer.respondingServers(to, { kept: to, isUdp: true, withinMs: 200 }),
      ),
    )
    const flowsReach = (name: string) =>
      Promise.all(flows.map((flow) => pollUntilResultIs(flow, name)))

    await t.test(
      'stays with the older service through its restart, and UDP from one port resumes',
      async () => {
        await refuses(h2, /because the service api.shop has it on another host/)
        await flowsReach('a')
        await a.stop()
        await refuses(h2, /because the service api.shop keeps it/)
        await flowsReach('silent')
        await startServiceContainer(h1, { name: 'again', ...api })
        await flowsReach('again')
        assert.ok(!h2.logLines.some(({ msg }) => /took the LAN/.test(msg)))
      },
    )

    const b = await startServiceContainer(h2, { name: 'b', ...api })

    await t.test('moves to the host that runs both services, and UDP follows', async () => {
      await flowsReach('b')
      await answers('b')
      await answers('admin', 81)
      await refuses(h2, /LAN address/, 0)
      assert.match(
        (await h1.cli('explain', '10.1.0.200')).stdout,
        /api\.shop.*admin\.shop|admin\.shop.*api\.shop/s,
      )
      await admin.stop()
      await answers('ECONNREFUSED', 81)
    })

    await t.test(
      'is reported if a strict filter drops the answers of a container on two networks',
      async () => {
        await runShellCommand(
          h2,
          `ip link add side type veth peer name eth1 netns ${b.namespace}
        ip address add 192.168.5.1/24 dev side; ip link set side up`,
        )
        const inside = (script: string) => runInNamespace(b.namespace, 'sh', '-ec', script)
        await inside(`ip address add 192.168.5.2/24 dev eth1; ip link set eth1 up
        ip route replace default via 192.168.5.1; sysctl -w net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth0.rp_filter=1`)
        await assertProblemGetsReported(
          h2,
          'lan-answers-dropped',
          /api.shop cannot answer .* strict rp_filter/,
        )
        assert.equal(await client.respondingServers('10.1.0.200', { withinMs: 300 }), 'silent')
        const loose = 'sysctl -w net.ipv4.conf.all.rp_filter=2'
        await Promise.all([inside(loose), runShellCommand(h2, loose)])
        await answers('b')
        await until('it ends', async () => !(await fetchProblems(h2)).has('lan-answers-dropped'))
      },
    )

    await t.test(
      'goes to another machine that answers for it, which may then be silent',
      async () => {
        const mac = /ether (\S+)/.exec(await nas.ip('link show eth0'))?.[1]
        await runShellCommand(
          nas,
          'ip address add 10.1.0.200/24 dev eth0; ip address add fd00:1::200/64 dev eth0 nodad',
        )
        await until('it is given up', async () => (await heldBy(h2)) === 0, 10_000)
        for (const host of hosts)
          await refuses(host, new RegExp(`another machine answers .* ${mac}`))
        await nas.disconnect()
        const silent = /must stay silent until \d\d:\d\d:\d\d UTC/
        for (const host of hosts) await refuses(host, silent)
        await h1.stopAgent()
        await h1.startAgent(options)
        await waitUntilReady([h1])
        await refuses(h1, silent)
        assert.deepEqual(await Promise.all(hosts.map(heldBy)), [0, 0])
      },
    )
  }))
