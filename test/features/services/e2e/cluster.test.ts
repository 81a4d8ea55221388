/** Calls a service on three hosts, one of them behind the tunnel, in both families. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { fetchProblems, runShellCommand, subnetOf, until, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import {
  assertChecksAreHidden,
  assertProblemGetsReported,
  labelForAutomaticServiceAddress,
  pollUntilResultIs,
  setBridgeNetfilter,
  startServiceContainer,
  waitForBackends,
} from '../containers.ts'
import { PeerForServiceTests } from '../peer.ts'

const options = ['--seed', '10.1.0.71', ...dualStackPoolFlags, '--refuse-unclaimed']
const many = { count: 60 }
const api = {
  service: 'api.shop',
  labels: `${labelForAutomaticServiceAddress};starling.check=8080`,
}

test('a service', (t) =>
  withLab('services-cluster', async (lab) => {
    for (const lan of [1, 2]) await lab.addLan(lan)
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const h3 = await lab.addHost()
    const { hosts } = lab
    for (const host of hosts) {
      await lab.moveToLan(host, host === h3 ? 2 : 1)
      await setBridgeNetfilter(host, 0)
      await host.startAgent(options)
    }
    await waitUntilAllHealthy(lab)
    const web = await startServiceContainer(h1, { name: 'web', service: 'web.shop' })
    const state = (host: LabHost) => runShellCommand(host, 'nft list tables; ip route; ip -6 route')

    await t.test('costs no rule and no route until it exists', async () => {
      assert.doesNotMatch(await state(h1), /services|172\.31/)
      assert.ok(!h1.logLines.some(({ code }) => code === 'services-found'))
    })

    const [a, b, c] = await Promise.all([
      startServiceContainer(h1, { name: 'a', ...api }),
      startServiceContainer(h2, { name: 'b', ...api }),
      startServiceContainer(h3, { name: 'c', ...api }),
    ])
    const addresses = await waitForBackends(hosts, 'api.shop', 3)
    const [four = ''] = addresses
    const inBoth = async (check: (address: string, at: number) => Promise<unknown>) => {
      for (const [at, address] of addresses.entries()) await check(address, at)
    }

    await t.test(
      'has an address in each family, on which all containers see their caller',
      async () => {
        assert.match(addresses.join(' '), /^172\.31\.(19[2-9]|2\d\d)\.\d+ fd00:10:0:ffc0::\w+$/)
        for (const filters of [1, 0] as const) {
          await setBridgeNetfilter(h1, filters)
          await inBoth(async (address, at) => {
            const seen = ['a', 'b', 'c'].map((name) => `${name}<${web.addresses[at]}`).join(' ')
            for (const more of [{}, { port: 81 }, { isUdp: true }])
              assert.equal(await web.peer.call(address, { ...many, ...more }), seen)
            assert.equal(await a.peer.respondingServers(address, many), 'a b c')
            assert.equal(await web.peer.call(a.addresses[at] ?? ''), `a<${web.addresses[at]}`)
          })
        }
        await waitUntilAllHealthy(lab)
      },
    )

    await t.test(
      'answers the hosts themselves, also with more than the tunnel carries at once',
      async () => {
        for (const host of [h1, h3]) {
          const own = await PeerForServiceTests.start(host.namespace, host.name)
          await inBoth(async (address) =>
            assert.equal(await own.respondingServers(address, { ...many, bytes: 20_000 }), 'a b c'),
          )
          await own.stop()
        }
      },
    )

    await t.test('is checked without a connection that its containers could see', async () => {
      await assertChecksAreHidden(b)
      const tracked = await runShellCommand(
        h2,
        'grep ^ipv4 /proc/net/nf_conntrack | grep -v SYN_SENT',
      )
      assert.ok(tracked.split('dport=8080').length <= 3, tracked)
      // Accurate ECN sets further flags in the handshake's last packet. Older kernels have only classic ECN.
      for (const each of [b, h2])
        await runShellCommand(
          each,
          'sysctl -w net.ipv4.tcp_ecn=1; sysctl -w net.ipv4.tcp_ecn=3; true',
        )
      await assertChecksAreHidden(b)
    })

    await t.test('avoids a container behind a silent path', async () => {
      await runShellCommand(
        h3,
        `nft 'table inet cut { chain in { type filter hook input priority -400; udp dport 4790 drop; }; }'`,
      )
      await waitForBackends([h1], 'api.shop', 2)
      await inBoth(async (address) =>
        assert.equal(await web.peer.respondingServers(address, many), 'a b'),
      )
      assert.match((await h1.cli('services')).stdout, /not ready .* on h3 .*packets from this host/)
      await runShellCommand(h3, 'nft delete table inet cut')
      await waitForBackends(hosts, 'api.shop', 3)
      await waitUntilAllHealthy(lab)
    })

    await t.test('is listed and explained', async () => {
      const { stdout } = await h2.cli('services')
      assert.match(
        stdout,
        new RegExp(`^api.shop  ${addresses.join(' ')}\n(  ready +api.shop on h[123] at .*\n){3}$`),
      )
      assert.match(
        (await h2.cli('explain', 'api.shop')).stdout,
        /is the address of the service api.shop, which leads to 3 ready/,
      )
      const path = await h1.cli('explain', web.addresses[0] ?? '', four, '--port', '80')
      assert.match(path.stdout, /checked 3, and shown is .*\nOK /s)
      assert.match((await h2.cli('services', 'db')).stderr, /no service is named db/)
    })

    await t.test('keeps TCP with a container that is not ready, and moves UDP', async () => {
      await Promise.all([a.peer.setHealthPortOpen(false), c.peer.setHealthPortOpen(false)])
      await waitForBackends(hosts, 'api.shop', 1)
      const tcp = (to: string) => ({ kept: `tcp ${to}` })
      const udp = (to: string) => ({ kept: `udp ${to}`, isUdp: true, withinMs: 500 })
      await inBoth(async (to) => {
        for (const flow of [tcp, udp])
          assert.equal(await web.peer.respondingServers(to, flow(to)), 'b')
      })
      await c.peer.setHealthPortOpen(true)
      await waitForBackends(hosts, 'api.shop', 2)
      await b.peer.setHealthPortOpen(false)
      await inBoth(async (to) => {
        await pollUntilResultIs(() => web.peer.respondingServers(to, udp(to)), 'c')
        assert.equal(await web.peer.respondingServers(to, many), 'c')
        assert.equal(await web.peer.respondingServers(to, tcp(to)), 'b')
      })
      assert.match(
        (await h1.cli('services')).stdout,
        /not ready +api.shop on h2 .*: it accepts no connections on port 8080/,
      )
      await b.stop()
      await inBoth((to) =>
        pollUntilResultIs(() => web.peer.respondingServers(to, tcp(to)), 'ECONNRESET'),
      )
    })

    await t.test('moves a SYN that a dead host does not answer', async () => {
      await h3.disconnect()
      const waiting = addresses.map((to) => web.peer.respondingServers(to, { withinMs: 40_000 }))
      await a.peer.setHealthPortOpen(true)
      assert.deepEqual(await Promise.all(waiting), ['a', 'a'])
      await h3.reconnect('br2')
      await waitForBackends(hosts, 'api.shop', 2)
    })

    await t.test('keeps its rules while the agent is down, and through its start', async () => {
      await h1.stopAgent('SIGKILL')
      assert.equal(await web.peer.respondingServers(four, many), 'a c')
      const own = ['--name', 'h1', '--state-dir', join(h1.directory, 'state')]
      const dry = ['agent', '--admit-anyone', '--dry-run', '--seed', '10.1.0.72']
      const { stdout } = await h1.cliInNamespace(...dry, ...own, ...options)
      assert.match(stdout, /The cluster answered/)
      assert.doesNotMatch(stdout, /route del 172\.31|delete table/)
      const after = h1.logLines.length
      await h1.startAgent([...options, '--log-level', 'debug'])
      let isOver = false
      void h1.waitForNote('services-written', { after }).finally(() => {
        isOver = true
      })
      while (!isOver) assert.equal(await web.peer.respondingServers(four, many), 'a c')
      assert.ok(!h1.logLines.slice(after).some(({ code }) => code === 'pruned'))
    })

    await t.test('refuses at once without a container, and keeps its address', async () => {
      await Promise.all([a.stop(), c.stop()])
      assert.deepEqual(await waitForBackends(hosts, 'api.shop', 0), addresses)
      const own = await PeerForServiceTests.start(h2.namespace, 'h2')
      for (const caller of [web.peer, own])
        await inBoth(async (to) => assert.equal(await caller.call(to, many), 'ECONNREFUSED'))
      assert.equal(await web.peer.call('172.31.192.0'), 'ECONNREFUSED')
      await own.stop()
      await assertProblemGetsReported(
        h2,
        'service-unready',
        /api.shop refuses connections, because it has no container/,
      )
      const moved = await startServiceContainer(h2, {
        name: 'd',
        ...api,
        healthCheckAddress: '0.0.0.0',
      })
      await pollUntilResultIs(() => web.peer.respondingServers(four), 'd')
      assert.equal(await web.peer.call(addresses[1] ?? ''), 'ECONNREFUSED')
      assert.match(
        (await h1.cli('services', 'api.shop', '--forget')).stderr,
        /still has api.shop on h2/,
      )
      await moved.stop()
    })

    await t.test('goes on while others have wrong labels or addresses', async () => {
      const pinned = (address: string) => `starling.address=${address}`
      const db = await startServiceContainer(h2, {
        name: 'db',
        service: 'db.shop',
        labels: pinned('172.20.0.10'),
      })
      assert.equal((await waitForBackends(hosts, 'db.shop', 1))[0], '172.20.0.10')
      const held = (await subnetOf(h1)).replace(/0\/\d+/, '99')
      for (const [service, labels, code, text] of [
        [
          'db.shop',
          pinned('172.20.0.11'),
          'service-address-refused',
          /db.shop cannot .* an older container of that service asks for 172.20.0.10/,
        ],
        [
          'db.blog',
          pinned('172.20.0.10'),
          'service-address-refused',
          /because the service db.shop has it/,
        ],
        ['db.wiki', pinned(held), 'service-address-refused', /lies in the subnet of h1/],
        [
          'x.shop',
          'starling.adress=auto',
          'label-wrong',
          /x.shop stays closed, because its label starling.adress is unknown/,
        ],
        [
          'x.shop',
          'starling.check=8080',
          'service-label-wrong',
          /is in no service, because its label starling.check needs a service/,
        ],
      ] as const) {
        const other = await startServiceContainer(h3, { name: 'db', service, labels })
        await assertProblemGetsReported(h3, code, text)
        assert.equal(await web.peer.respondingServers('172.20.0.10', many), 'db')
        await other.stop()
        await until('it ends', async () => !(await fetchProblems(h3)).has(code))
      }
      await h2.ip('address add 172.20.0.1/24 dev eth0')
      await assertProblemGetsReported(h2, 'services-shadowed', /172.20.0.0\/22/)
      await h2.ip('address del 172.20.0.1/24 dev eth0')
      await db.stop()
    })

    await t.test('leaves nothing once all are forgotten', async () => {
      for (const name of ['api.shop', 'db.shop', 'db.blog', 'db.wiki'])
        await pollUntilResultIs(
          async () => (await h1.cli('services', name, '--forget')).stdout,
          `forgot ${name}\n`,
        )
      for (const host of hosts)
        await until(
          'rules and routes go',
          async () => !/services|172\.(31|20)/.test(await state(host)),
        )
      await waitUntilAllHealthy(lab)
    })
  }))
