/** Moves a LAN address of each family between two hosts, as a client on that LAN sees it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { fetchProblems, runShellCommand, until, withLab } from '../../../e2e/lab.ts'
import { injectNetlinkFailures } from '../../../e2e/netlink-failures.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { ArpRequestLog } from '../arp-requests.ts'
import {
  assertProblemGetsReported,
  pollUntilResultIs,
  startServiceContainer,
  waitForBackends,
} from '../containers.ts'
import { PeerForServiceTests } from '../peer.ts'

const options = ['--seed', '10.1.0.71', ...dualStackPoolFlags, '--metrics-listen', '127.0.0.1:7872']
const addresses = ['10.1.0.200', 'fd00:1::200']
const clientAddresses = ['10.1.0.74', 'fd00:1::74']
const web = {
  service: 'web.shop',
  labels: 'starling.lan=10.1.0.200:80,80/udp [fd00:1::200]:80,80/udp;starling.check=8080',
}

const heldBy = async (host: LabHost): Promise<number> =>
  (await host.ip('address show dev eth0')).match(/ (10\.1\.0\.|fd00:1::)200\//g)?.length ?? 0

const macOf = async (host: LabHost): Promise<string> =>
  /ether (\S+)/.exec(await host.ip('link show eth0'))?.[1] ?? ''

const holds = (host: LabHost, count: number) =>
  until(`${host.name} holds ${count}`, async () => (await heldBy(host)) === count, 40_000)

test('a LAN address', (t) =>
  withLab('services-lan', async (lab) => {
    await lab.addLan(1)
    const hosts = [await lab.addHost(), await lab.addHost(), await lab.addHost()] as const
    const [h1, h2, h3] = hosts
    const outside = await lab.addHost('client')
    for (const host of lab.hosts) await lab.moveToLan(host, 1)
    for (const host of hosts) await host.startAgent(options)
    await waitUntilAllHealthy({ hosts: [...hosts] })
    // Only an announcement can then change what the client knows.
    await runShellCommand(
      outside,
      'sysctl -w net.ipv4.neigh.eth0.base_reachable_time_ms=900000 net.ipv6.neigh.eth0.base_reachable_time_ms=900000',
    )
    await runShellCommand(
      outside,
      'sysctl -w net.ipv4.neigh.eth0.delay_first_probe_time=900 net.ipv6.neigh.eth0.delay_first_probe_time=900',
    )
    const client = await PeerForServiceTests.start(outside.namespace, 'client')
    const answers = async (name: string) => {
      for (const [at, to] of addresses.entries())
        await pollUntilResultIs(
          () => client.call(to, { withinMs: 300 }),
          `${name}<${clientAddresses[at]}`,
        )
    }
    const a = await startServiceContainer(h1, { name: 'a', ...web })
    await answers('a')
    const b = await startServiceContainer(h2, { name: 'b', ...web })
    await waitForBackends(hosts, 'web.shop', 2)

    await t.test(
      "leads only its ports to the holder's containers, and opens none of the host",
      async () => {
        const own = await PeerForServiceTests.start(h1.namespace, 'h1')
        for (const [at, to] of addresses.entries()) {
          for (const isUdp of [false, true])
            assert.equal(await client.call(to, { count: 30, isUdp }), `a<${clientAddresses[at]}`)
          assert.match(await client.call(to.replace('200', '71'), { port: 81 }), /^h1</)
          assert.equal(await client.call(to, { port: 81 }), 'ECONNREFUSED')
          for (const caller of [own, a.peer, b.peer])
            assert.match(await caller.call(to), /^a<(?!.*[.:]200$)/)
          assert.equal(
            await own.call(clientAddresses[at] ?? ''),
            `client<${at ? 'fd00:1::' : '10.1.0.'}71`,
          )
        }
        await own.stop()
        assert.deepEqual((await h1.callApi('Status')).nextHops, ['10.1.0.71', 'fd00:1::71'])
        assert.match((await h3.cli('services')).stdout, /LAN +10.1.0.200, held by h1\n/)
        assert.match(
          (await h3.cli('explain', '10.1.0.200')).stdout,
          /LAN address of the service web.shop, which leads to 1 ready/,
        )
        await waitUntilAllHealthy({ hosts: [...hosts] })
      },
    )

    await t.test(
      "comes after the host's own address, also once another program has moved it",
      async () => {
        await h1.ip('route add 10.9.0.0/24 dev eth0')
        const first = () => runShellCommand(h1, 'hostname -I; ip route get 10.9.0.1')
        const own = /^10\.1\.0\.71 .* src 10\.1\.0\.71 /s
        assert.match(await first(), own)
        // With the scope `link`, the kernel lists it first.
        const held = '10.1.0.200/32 dev eth0'
        await runShellCommand(
          h1,
          `printf 'address del ${held}\\naddress replace ${held} scope link\\n' | ip -batch -`,
        )
        await until('the order is repaired', async () => own.test(await first()))
      },
    )

    await t.test('is not disturbed by a standby whose switch port was blocked', async () => {
      const kept = (to: string) => client.respondingServers(to, { kept: to })
      for (const to of addresses) assert.equal(await kept(to), 'a')
      const mac = await macOf(h2)
      const from = `type filter hook input priority 0; ether saddr ${mac}`
      await runShellCommand(
        outside,
        `nft 'table arp seen { chain in { ${from} arp saddr ip 10.1.0.200 counter; }; }
        table ip6 seen { chain in { ${from} icmpv6 type nd-neighbor-advert @th,176,16 0x200 counter; }; }'`,
      )
      await h2.disconnect()
      await holds(h2, 2)
      await until(
        'it is muted',
        async () =>
          (await runShellCommand(h2, 'nft list ruleset')).match(
            /200 (arp operation request )?drop/g,
          )?.length === 2,
      )
      // An announcement whose last probe has just been lost is the one gap, and must not depend on luck here.
      const agent = h2.agentPid ?? assert.fail()
      process.kill(agent, 'SIGSTOP')
      await h2.reconnect('br1')
      await outside.ip('neighbour flush all')
      for (const to of addresses) assert.equal(await kept(to), 'a')
      await pause(1_000)
      process.kill(agent, 'SIGCONT')
      await holds(h2, 0)
      await waitUntilAllHealthy({ hosts: [...hosts] })
      for (const to of addresses) assert.equal(await kept(to), 'a')
      assert.doesNotMatch(await runShellCommand(outside, 'nft list ruleset'), /packets [1-9]/)
    })

    await t.test('moves when its holder has no ready container, and not back', async () => {
      await a.peer.setHealthPortOpen(false)
      await answers('b')
      await a.peer.setHealthPortOpen(true)
      await waitForBackends(hosts, 'web.shop', 2)
      assert.deepEqual([await heldBy(h1), await heldBy(h2)], [0, 2])
    })

    await t.test('survives a restart of the agent', async () => {
      const after = h2.logLines.length
      await h2.stopAgent()
      await answers('b')
      await h2.startAgent(options)
      await waitUntilAllHealthy({ hosts: [...hosts] })
      const lifetimes = async () =>
        (await h2.ip('address show dev eth0')).match(/valid_lft (19|20)sec/g)?.length
      await until('it is renewed', async () => (await lifetimes()) === 2)
      assert.deepEqual(
        h2.logLines.slice(after).filter(({ msg }) => /LAN address/.test(msg)),
        [],
      )
    })

    await t.test(
      'moves when its holder is cut off, and has one holder afterwards, which announces it',
      async () => {
        await h2.disconnect()
        await answers('a')
        await assertProblemGetsReported(h2, 'node-down', /h[13]/)
        // As a client on the other side of the split would have learned.
        const mac = await macOf(h2)
        for (const to of addresses)
          await outside.ip(`neighbour replace ${to} lladdr ${mac} dev eth0 nud reachable`)
        await h2.reconnect('br1')
        await holds(h2, 0)
        await until(
          'the client knows the holder',
          async () =>
            !(await outside.ip('neighbour'))
              .match(/200 .*/g)
              ?.join()
              .includes(`${mac}`),
        )
        await answers('a')
      },
    )

    await t.test(
      'costs fewer than ten ARP requests a second among fifty, also while they move',
      async (t) => {
        const fifty = Array.from({ length: 50 }, (_, at) => `10.1.0.${100 + at}`)
        const many = {
          service: 'many.shop',
          labels: `starling.lan=${fifty.map((each) => `${each}:80`).join(' ')}`,
        }
        const holdsFifty = (host: LabHost) =>
          until(
            `${host.name} holds fifty`,
            async () =>
              (await host.ip('address show dev eth0')).match(/\.1[0-4]\d\/32/g)?.length === 50,
            90_000,
          )
        await using requests = await ArpRequestLog.start(
          outside,
          /who-has 10\.1\.0\.(1[0-4]\d|200) /,
        )
        const first = await startServiceContainer(h3, { name: 'first', ...many })
        await holdsFifty(h3)
        const second = await startServiceContainer(h2, { name: 'second', ...many })
        const [holder = '', standby = ''] = await Promise.all([h3, h2].map(macOf))
        const before = requests.countFrom(standby)
        await until(
          'the standby has probed for a while',
          () => requests.countFrom(standby) > before + 8,
        )
        await h3.disconnect()
        const cutAt = performance.now()
        await holdsFifty(h2)
        t.diagnostic(`the last address moved after ${Math.round(performance.now() - cutAt)} ms`)
        for (const mac of [holder, standby]) {
          const peak = requests.peakPerSecondFrom(mac)
          assert.ok(peak > 0 && peak < 10, `${peak} requests in a second`)
        }
        assert.equal(await client.respondingServers('10.1.0.149'), 'second')
        await first.stop()
        await h3.reconnect('br1')
        await second.stop()
      },
    )

    await t.test('expires when its agent stays away', async () => {
      await h1.stopAgent('SIGKILL')
      await holds(h1, 0)
      await answers('b')
      await until('only h2 is shown', async () =>
        /200, held by h2\n.*200, held by h2\n/.test((await h3.cli('services')).stdout),
      )
    })

    await t.test('is reported if no host is on its LAN', async () => {
      await startServiceContainer(h3, {
        name: 'far',
        service: 'far.shop',
        labels: 'starling.lan=192.168.9.9:80',
      })
      await assertProblemGetsReported(
        h3,
        'lan-address-refused',
        /no host with a ready container is on that LAN/,
      )
      assert.ok(!(await fetchProblems(h2)).has('lan-address-refused'))
    })

    await t.test('stays while the kernel refuses the agent, which is reported', async () => {
      const recover = await injectNetlinkFailures(h2)
      await assertProblemGetsReported(
        h2,
        'services-failed',
        /cannot (hold a LAN address|read or set).*ENOMEM/,
      )
      await recover()
      await until('it ends', async () => !(await fetchProblems(h2)).has('services-failed'))
      await answers('b')
    })

    await t.test('is a metric', async () => {
      const text = await runShellCommand(h2, 'busybox wget -qO- http://127.0.0.1:7872/metrics')
      assert.match(text, /^starling_service_lan_held{service="web.shop",address="10.1.0.200"} 1$/m)
      assert.match(text, /^starling_service_containers{service="web.shop",state="ready"} 2$/m)
    })

    await t.test('goes when its holder leaves', async () => {
      await h2.callApi('Leave', { force: true })
      await h2.waitForAgentExit()
      assert.doesNotMatch(
        await runShellCommand(h2, 'ip address; nft list tables; ip route; ip -6 route'),
        /200\/|inet starling-services|starling-lan|172\.31/,
      )
    })
  }))
