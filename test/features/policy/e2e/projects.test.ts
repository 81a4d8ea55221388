/** Isolates projects on real hosts behind a router, and tries what a container could do to get in. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectivityTester } from '../../../../simulations/lab/connectivity-tester.ts'
import { addNamespace } from '../../../../simulations/lab/iproute.ts'
import {
  fetchOwnSubnets,
  fetchProblems,
  findUnusedSlash24,
  runShellCommand,
  subnetOf,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import {
  assertOpenPorts,
  CniRuntimeForPolicyTests,
  type ContainerForPolicyTests,
  canConnect,
  eventually,
  fetchContainerPolicy,
  testedPorts,
} from './containers.ts'

const flat = (text: string): string => text.replace(/\s+/g, ' ')

test('projects', (t) =>
  withLab('own-project', async (lab) => {
    for (const lan of [1, 2]) await lab.addLan(lan)
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const seed = await lab.moveToLan(h1, 1)
    const second = await lab.moveToLan(h2, 2)
    const plain = [
      '--seed',
      seed,
      ...dualStackPoolFlags,
      '--metrics-listen',
      '127.0.0.1:7872',
      '--log-level',
      'debug',
    ]
    const options = [...plain, '--isolate', 'projects']
    await h1.startAgent([...plain, '--isolate', 'off'])
    await h2.startAgent(options)
    await waitUntilReady([h1, h2])
    const near = await CniRuntimeForPolicyTests.installOn(h1)
    const far = await CniRuntimeForPolicyTests.installOn(h2)
    const db = await near.run('db.shop', 'starling.allow= Backup.OPS : 5432/TCP, ')
    const web = await near.run('web.shop')
    const blog = await near.run('web.blog')
    const free = await near.run('free')
    const app = await far.run('app.shop')
    const backup = await far.run('backup.ops')
    const [four = '', six = ''] = db.addresses
    const unusedAddress = async (id: string) => {
      const { leases } = await h1.callApi('AllocateLease', { id })
      await h1.callApi('ReleaseLease', { id })
      return leases[0]?.address ?? ''
    }
    const restart = async (words: readonly string[]) => {
      await h1.stopAgent()
      await h1.startAgent(words)
      await waitUntilReady([h1])
    }

    await t.test('are open on a host that does not isolate, which both hosts report', async () => {
      await assertOpenPorts(blog, db, 'all')
      assert.doesNotMatch(
        await runShellCommand(h1, 'nft list ruleset; ip -d link show starling0'),
        /policy {|nf_call_iptables 1/,
      )
      assert.match((await fetchProblems(h1)).get('label-ignored') ?? '', /db\.shop/)
      assert.match(
        (await fetchProblems(h1)).get('isolation-differs') ?? '',
        /off here but projects on h2/,
      )
      assert.match(
        (await fetchProblems(h2)).get('isolation-differs') ?? '',
        /projects here but off on h1/,
      )
      assert.match((await h1.cli('policy')).stderr, /isolates nothing/)
    })

    await t.test('admit only themselves, their host and whom a label names', async () => {
      await restart(options)
      await h1.waitForNote('policy-written')
      await waitUntilAllHealthy(lab)
      await Promise.all([
        assertOpenPorts(web, db, 'all'),
        assertOpenPorts(app, db, 'all'),
        assertOpenPorts(db, app, 'all'),
      ])
      await Promise.all([
        assertOpenPorts(blog, db, 'none'),
        assertOpenPorts(free, db, 'none'),
        assertOpenPorts(db, backup, 'none'),
      ])
      await Promise.all([
        assertOpenPorts(backup, db, '5432/tcp'),
        assertOpenPorts(backup, web, 'none'),
      ])
      await Promise.all([assertOpenPorts(backup, free, 'all'), assertOpenPorts(db, free, 'all')])
      await assertOpenPorts({ tester: await ConnectivityTester.start(h1.namespace, []) }, db, 'all')
      await assertOpenPorts(
        { tester: await ConnectivityTester.start(h2.namespace, []) },
        db,
        'none',
      )
    })

    await t.test(
      'admit a new container from its first packet, and the clients of its published port',
      async () => {
        const portMappings = [{ hostPort: 8080, containerPort: 80, protocol: 'tcp' }]
        const front = await near.run('front.shop', '', { capabilities: { portMappings } })
        assert.notEqual((await fetchContainerPolicy(h1, 'front.shop'))?.port, '')
        await Promise.all([
          assertOpenPorts(blog, front, 'none'),
          assertOpenPorts(front, app, 'all'),
        ])
        for (const client of [backup, blog, front])
          assert.ok(await canConnect(client, { to: seed, port: 8080, protocol: 'tcp' }, true))
        await front.stop()
      },
    )

    await t.test('are explained, listed and counted', async () => {
      const passes = await h2.cli('explain', 'backup', 'db', '--port', '5432')
      assert.match(
        flat(passes.stdout),
        /ok its label starling.allow lets db.shop admit \S+ on port 5432\/tcp/,
      )
      assert.equal(passes.exitCode, 0, passes.stdout)
      const fails = await h2.cli('explain', 'backup.ops', 'db.shop', '--port', '5432/udp')
      assert.match(flat(fails.stdout), /WRONG h1: nothing lets db.shop admit .* project shop/)
      assert.equal(fails.exitCode, 1)
      assert.match(
        (await h1.cli('explain', 'web', 'db')).stderr,
        /web may be web.(shop|blog), web.(shop|blog)/,
      )
      const { stdout } = await h1.cli('policy')
      assert.match(
        flat(stdout),
        /db.shop [^a-z]*\S+ ingress isolated, [1-9]\d* packets dropped.* from backup.ops on 5432\/tcp, by its label/,
      )
      const metrics = await runShellCommand(h1, 'busybox wget -qO- http://127.0.0.1:7872/metrics')
      assert.match(
        metrics,
        /^starling_policy_dropped_packets_total\{container="db.shop",.*"ingress"\} [1-9]/m,
      )
      assert.deepEqual([...(await fetchProblems(h1))], [])
    })

    await t.test('admit another host by its own address, also through the tunnel', async () => {
      const host = { tester: await ConnectivityTester.start(h2.namespace, []) }
      const { nextHops } = await h2.callApi('Status')
      const named = await near.run('named', `starling.allow=${nextHops.join()}`)
      const pooled = await near.run('pooled', 'starling.allow=172.16.0.0/12, fd00:10::/48')
      await Promise.all([assertOpenPorts(host, named, 'all'), assertOpenPorts(app, named, 'none')])
      await Promise.all([
        assertOpenPorts(host, pooled, 'none'),
        assertOpenPorts(app, pooled, 'all'),
      ])
      await Promise.all([named.stop(), pooled.stop()])
    })

    await t.test('stay closed with a wrong label, which status names', async () => {
      const wrong = await near.run('wrong', 'starling.allow=ops, blog:99999')
      await assertOpenPorts(backup, wrong, 'none')
      assert.match(
        (await fetchProblems(h1)).get('label-wrong') ?? '',
        /^wrong .*"blog:99999": ports go from 1 to 65535/,
      )
      await wrong.stop()
    })

    await t.test('give nothing to a container that takes the address of another', async () => {
      const macOf = async (each: ContainerForPolicyTests) =>
        (await runShellCommand(each, 'cat /sys/class/net/eth0/address')).trim()
      const linkLocal = /fe80::\S+(?=\/)/.exec(await runShellCommand(db, 'ip addr show eth0'))?.[0]
      const own = await macOf(blog)
      const mac = await macOf(db)
      const taken = [...web.addresses, ...app.addresses]
      const neighbours = db.addresses.map(
        (each) => `ip neigh replace ${each} lladdr ${mac} dev eth0 nud permanent`,
      )
      await runShellCommand(
        blog,
        [
          ...neighbours,
          ...taken.map((each) => `ip addr add ${each} dev eth0 preferred_lft 0`),
        ].join(';'),
      )
      const attempts = [
        ...taken.flatMap((from) =>
          [db, app].map(({ addresses }) => ({
            from,
            to: addresses[from.includes(':') ? 1 : 0] ?? '',
          })),
        ),
        ...['255.255.255.255', 'ff02::1%eth0', `${linkLocal}%eth0`].map((to) => ({ to })),
      ].map((ends) => ({ ...ends, protocol: 'udp', port: 80, isExpected: false }) as const)
      for (const each of [db, app]) each.tester.incomingSources.length = 0
      await blog.tester.testConnections(attempts)
      await runShellCommand(
        blog,
        `ip link set eth0 address ${await macOf(web)}; ${neighbours.join(';')}`,
      )
      await blog.tester.testConnections(attempts)
      await runShellCommand(blog, `ip link set eth0 address ${own}`)
      assert.deepEqual([db.tester.incomingSources, app.tester.incomingSources], [[], []])
      // Its answers to ARP and neighbour solicitations do not take the other's packets either.
      await runShellCommand(db, 'ip neigh flush all')
      await assertOpenPorts(db, web, 'all')
      await runShellCommand(
        blog,
        taken
          .map((each) => `ip addr del ${each}/${each.includes(':') ? 128 : 32} dev eth0`)
          .join(';'),
      )
      await assertOpenPorts(blog, free, 'all')
    })

    await t.test('cut off and report a port until it gets a lease', async () => {
      const [subnet = ''] = await fetchOwnSubnets(h1)
      const gateway = subnet.replace(/0\/22/, '1')
      const address = await unusedAddress('a')
      const ofMachine = await unusedAddress('b')
      const { namespace } = await h1.addContainer(`${address}/22`, gateway)
      // Like the tap of a virtual machine, a VXLAN link is no veth. The other host creates its far end.
      const machine = { namespace: `${h2.namespace}-machine` }
      const vxlan = 'type vxlan id 7 dstport 4789 remote'
      await addNamespace(machine.namespace)
      await h1.ip(`link add tap0 up master starling0 ${vxlan} ${second}`)
      await h2.ip(`link add tap0 netns ${machine.namespace} ${vxlan} ${seed}`)
      await runShellCommand(
        machine,
        `ip addr add ${ofMachine}/22 dev tap0; ip link set tap0 up; ip route add default via ${gateway}`,
      )
      const guest = { tester: await ConnectivityTester.start(machine.namespace, testedPorts) }
      await assertOpenPorts(guest, { addresses: backup.addresses.slice(0, 1) }, 'none')
      const manual = { tester: await ConnectivityTester.start(namespace, testedPorts) }
      const target = { addresses: free.addresses.slice(0, 1) }
      await Promise.all([
        assertOpenPorts(manual, target, 'none'),
        assertOpenPorts(free, { addresses: [address] }, 'none'),
      ])
      assert.doesNotMatch(await runShellCommand(free, `ip neigh show ${address}`), /lladdr/)
      const isReported = async (text = 'needs a lease') =>
        (await h1.callApi('Status')).problems.some(
          ({ code, message }) => code === 'container-cut-off' && message.includes(text),
        )
      await until('status names the machine', () => isReported(`${ofMachine} behind tap0`), 60_000)
      await h1.cli('ip', 'allocate', 'machine', '--address', ofMachine)
      assert.ok(await canConnect(backup, { to: ofMachine, port: 80, protocol: 'tcp' }, true))
      assert.equal(await isReported('tap0'), false)
      await until('status names the port', () => isReported(), 60_000)
      await h1.cli('ip', 'allocate', 'manual', '--address', address)
      await assertOpenPorts(manual, target, 'all')
      assert.equal(await isReported(), false)
    })

    await t.test('keep no packet waiting for an address that has no container yet', async () => {
      const taken = (await h1.callApi('Leases')).leases.map(({ address }) => address)
      const block = findUnusedSlash24(await subnetOf(h1), taken.join())
      const unused = [`${block}.128`, six.replace(/[^:]+$/, 'beef')]
      await Promise.all(
        [backup, free].map((from) => assertOpenPorts(from, { addresses: unused }, 'none')),
      )
      const neighbours = (await h1.ip('neigh show dev starling0')).split(/\s/)
      assert.deepEqual(
        unused.filter((each) => neighbours.includes(each)),
        [],
      )
    })

    await t.test('let a container route the prefixes of its label, and no others', async () => {
      const router = await near.run('router', 'starling.routes=10.8.0.0/24')
      await runShellCommand(
        router,
        'ip addr add 10.8.0.1/32 dev lo; ip addr add 10.9.0.1/32 dev lo',
      )
      await h1.ip(`route add 10.8.0.0/15 via ${router.addresses[0]}`)
      assert.ok(await canConnect(web, { to: '10.8.0.1', port: 80, protocol: 'tcp' }, true))
      await assertOpenPorts(web, { addresses: ['10.9.0.1'] }, 'none')
      await router.stop()
    })

    await t.test("let it route parts of the pool too, also of its host's subnet", async () => {
      const parts = ['172.30.0.1', await unusedAddress('c')]
      const router = await near.run('inner', `starling.routes=${parts.join()}`)
      for (const to of parts) {
        await runShellCommand(router, `ip addr add ${to} dev lo`)
        await h1.ip(`route add ${to} via ${router.addresses[0]}`)
        assert.ok(await canConnect(web, { to, port: 80, protocol: 'tcp' }, true), to)
        await h1.ip(`route del ${to}`)
      }
      await router.stop()
    })

    await t.test('pass nothing on to the next holder of an address', async () => {
      const old = await far.run('old.shop')
      const [address = ''] = old.addresses
      const target = { to: free.addresses[0] ?? '', protocol: 'udp', port: 80 } as const
      await assertOpenPorts(old, db, 'all')
      assert.ok(await canConnect(old, { ...target, fromPort: 7000 }, true))
      await old.stop()
      assert.match(
        await runShellCommand(h2, `grep -F "src=${address} " /proc/net/nf_conntrack || true`),
        /sport=7000/,
      )
      const next = await far.run('next.other', `IP=${address}`)
      assert.doesNotMatch(
        await runShellCommand(h2, `grep -F "src=${address} " /proc/net/nf_conntrack || true`),
        /sport=7000/,
      )
      db.tester.incomingSources.length = 0
      await next.tester.testConnections([
        { ...target, isExpected: true },
        { ...target, to: four, isExpected: false },
      ])
      assert.ok(free.tester.incomingSources.includes(address))
      assert.deepEqual(db.tester.incomingSources, [])
    })

    await t.test('leave other bridges alone', async () => {
      await h1.ip('link add other up type bridge')
      const others: Pick<ContainerForPolicyTests, 'tester' | 'addresses'>[] = []
      for (const last of [1, 2]) {
        const namespace = `${h1.namespace}-other${last}`
        await addNamespace(namespace)
        await h1.ip(`link add other${last} up master other type veth peer eth0 netns ${namespace}`)
        await runShellCommand(
          { namespace },
          `ip addr add 10.7.0.${last}/24 dev eth0; ip link set eth0 up`,
        )
        others.push({
          tester: await ConnectivityTester.start(namespace, testedPorts),
          addresses: [`10.7.0.${last}`],
        })
      }
      for (const from of others) for (const to of others) await assertOpenPorts(from, to, 'all')
      assert.match(
        await runShellCommand(h1, 'ip -d link show other; sysctl net.bridge'),
        /nf_call_iptables 0.*call-iptables = 0/s,
      )
    })

    await t.test('stay while the agent is down, and through its start', async () => {
      const kept = { to: six, port: 80, protocol: 'tcp', kept: 'through' } as const
      assert.ok(await canConnect(app, kept, true))
      await h1.stopAgent('SIGKILL')
      await Promise.all([assertOpenPorts(app, db, 'all'), assertOpenPorts(blog, db, 'none')])
      const listing = await runShellCommand(h1, 'nft -s list ruleset')
      assert.doesNotMatch(listing, /invalid type/)
      await runShellCommand(h1, '(echo flush ruleset; nft list ruleset) | nft -f -')
      await h1.startAgent(options)
      await h1.waitForNote('policy-written')
      assert.ok(await canConnect(app, kept, true))
      await assertOpenPorts(blog, db, 'none')
    })

    await t.test('come back when another program changes them', async () => {
      const damages = [
        'nft flush set inet starling-policy ingress_isolated4',
        'nft flush set bridge starling-policy sources6',
        'nft flush ruleset',
      ]
      for (const damage of damages) {
        await runShellCommand(h1, damage)
        await eventually(() =>
          Promise.all([assertOpenPorts(blog, db, 'none'), assertOpenPorts(web, db, 'all')]),
        )
      }
      // Without the flags, the bridge's own table keeps isolated containers closed.
      await h1.ip('link set starling0 type bridge nf_call_iptables 0 nf_call_ip6tables 0')
      await assertOpenPorts(blog, db, 'none')
      await until('the flags are back', async () =>
        /nf_call_iptables 1/.test(await h1.ip('-d link show starling0')),
      )
      await assertOpenPorts(web, db, 'all')
    })

    await t.test('leave nothing behind when they are switched off', async () => {
      await restart([...plain, '--isolate', 'off'])
      await eventually(async () =>
        assert.doesNotMatch(
          await runShellCommand(h1, 'nft list ruleset; ip -d link show starling0'),
          /policy {|nf_call_ip6?tables 1/,
        ),
      )
      await assertOpenPorts(blog, db, 'all')
    })
  }))
