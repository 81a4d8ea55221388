/** Looks names up on real hosts, with dig, glibc and busybox, while agents and resolvers fail. */

import assert from 'node:assert/strict'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../../../../simulations/lab/cni-runtime.ts'
import {
  dig,
  dnsperf,
  resolvConfPathOf,
  resolverPidOf,
  runWithResolvConf,
  startAgentWithDns,
  startDnsmasq,
} from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { addNamespace } from '../../../../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../../../../simulations/lab/line-program.ts'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import {
  fetchProblems,
  isHealthy,
  routeDestinations,
  runShellCommand,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import {
  addContainerTo,
  dualStackPoolFlags,
  type HostWithContainer,
  listenAndRecordSourceAddresses,
  sendUdpPacket,
} from '../../../e2e/pair.ts'

const db = 'db.starling.internal'
const common4 = '169.254.83.53'
const common6 = 'fd53:83::53'

const allocate = async (host: LabHost, name: string, more = {}): Promise<string[]> =>
  (await host.callApi('AllocateLease', { id: name, name, ...more })).leases.map(
    ({ address }) => address,
  )

const ask = (side: HostWithContainer, ...words: string[]) => dig(side.container, common4, ...words)

function answers(
  side: HostWithContainer,
  name: string,
  expected: readonly string[],
): Promise<unknown> {
  let last = ''
  const isSo = async () => {
    const { status, answers: all, output } = await ask(side, name)
    last = output
    return status !== '' && all.join() === expected.toSorted().join()
  }
  return until(() => `${name} is ${expected}\n${last}`, isSo)
}

test('names', (t) =>
  withLab('names', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const outside = await lab.addHost()
    const options = ['--seed', h1.address, ...dualStackPoolFlags]
    await using _lan = await startDnsmasq(outside, '127.0.0.1', ['--address=/www.test/192.0.2.2'])
    await startAgentWithDns(h1, options)
    await startAgentWithDns(h2, [...options, '--dns-resolver', 'none'])
    await waitUntilReady([h1, h2])
    const near = await addContainerTo(h1)
    const far = await addContainerTo(h2)
    const four = far.at(4, 9)
    const six = far.at(6, 9)
    const resolvConf = join(lab.directory, 'resolv.conf')
    await writeFile(resolvConf, `nameserver ${common4}\nsearch starling.internal\n`)
    const inContainer = (line: string) => runWithResolvConf(near.container, resolvConf, line)

    await t.test('are answered on another host, over UDP and TCP in both families', async () => {
      const wishes = ['--name', 'DB', '--address', four, six]
      assert.equal((await h2.cli('ip', 'allocate', 'one', ...wishes)).exitCode, 0)
      await answers(near, db, [four])
      for (const server of [common4, common6, near.at(4, 1), near.at(6, 1)]) {
        for (const transport of ['+notcp', '+tcp']) {
          const words = [transport, '+keepopen', db, 'AAAA', 'Db.Starling.Internal', '-x', six]
          const { answers: all } = await dig(near.container, server, ...words)
          assert.deepEqual(all, [four, `${db}.`, six].sort())
        }
      }
      await h1.ip(`route add ${common4} via ${outside.address}`)
      for (const server of [common4, near.at(4, 1)])
        assert.deepEqual((await dig(h1, server, db)).answers, [four], 'for the host too')
    })

    await t.test('work with glibc and busybox', async () => {
      assert.match(await inContainer('getent ahosts db'), new RegExp(`^${four} `, 'm'))
      assert.match(await inContainer(`getent hosts ${four}`), / db\.starling\.internal$/m)
      assert.ok((await inContainer('busybox nslookup db')).includes(`Address: ${six}`))
      assert.match(await inContainer('busybox ping -4 -c 1 db'), /1 packets received/)
    })

    await t.test('are shown by the commands', async () => {
      assert.match((await h1.cli('names')).stdout, new RegExp(`^db +${four} ${six} +h2$`, 'm'))
      const { names } = JSON.parse((await h1.cli('names', '--json')).stdout)
      assert.deepEqual(names[0].addresses, [four, six])
      assert.match((await h1.cli('explain', four)).stdout.replace(/\s+/g, ' '), /, for db\b/)
      assert.match(
        (await h1.cli('status')).stdout,
        /^dns +starling\.internal at 169\.254\.83\.53, /m,
      )
    })

    await t.test('are not told to other hosts and their containers', async () => {
      await outside.ip(`route add ${near.at(4, 1)} via ${h1.address}`)
      for (const place of [outside, h2, far.container]) {
        assert.equal((await dig(place, near.at(4, 1), db)).status, 'REFUSED')
        assert.equal((await dig(place, near.at(4, 1), '+tcp', db)).status, '')
      }
    })

    await t.test("outside go to the host's resolvers, as resolv.conf changes", async () => {
      assert.equal((await ask(near, 'www.test')).status, 'SERVFAIL')
      assert.match((await fetchProblems(h1)).get('dns-no-resolver') ?? '', /lists no resolver/)
      assert.ok(await isHealthy(h2))
      await writeFile(resolvConfPathOf(h1), `nameserver ${near.at(4, 1)}\nnameserver ${common4}\n`)
      await until('it is reported', async () =>
        (await fetchProblems(h1)).get('dns-no-resolver')?.includes("only starling's own"),
      )
      await using _stub = await startDnsmasq(h1, '127.0.0.53', [
        '--listen-address=127.0.0.53',
        '--bind-interfaces',
        '--address=/www.test/192.0.2.1',
      ])
      await writeFile(resolvConfPathOf(h1), 'nameserver 127.0.0.53\noptions edns0\nsearch .\n')
      await answers(near, 'www.test', ['192.0.2.1'])
      await runShellCommand(h2, 'iptables -A INPUT -i eth0 -p udp --dport 53 -j DROP')
      const servers = [near.at(4, 1), h2.address, outside.address]
      const lines = servers.map((address) => `nameserver ${address}\n`)
      await writeFile(resolvConfPathOf(h1), `${lines.join('')}search corp.test\n`)
      await answers(near, 'www.test', ['192.0.2.2'])
      assert.deepEqual((await ask(near, '+tcp', 'www.test')).answers, ['192.0.2.2'])
      await runShellCommand(h2, 'iptables -F INPUT')
      await until('h1 is well', () => isHealthy(h1))
    })

    await t.test('outside go to a link-local resolver, and only over TCP with use-vc', async () => {
      const many = Array.from({ length: 60 }, (_, at) => `192.0.2.${at + 1}`)
      const records = many.map((address) => `--host-record=many.test,${address}`)
      const before = await readFile(resolvConfPathOf(h1))
      await h2.ip('address add fe80::53/64 dev eth0 nodad')
      await using _near = await startDnsmasq(h2, '127.0.0.1', [...records, '--local=/many.test/'])
      const status = async () => (await ask(near, 'many.test')).status
      const use = async (text: string) => {
        await writeFile(resolvConfPathOf(h1), '')
        await until('no resolver is left', async () =>
          (await fetchProblems(h1)).has('dns-no-resolver'),
        )
        await writeFile(resolvConfPathOf(h1), text)
        await until(`${text} works`, async () => (await status()) === 'NOERROR')
      }
      const [{ ifindex }] = JSON.parse(await runShellCommand(h1, 'ip -json link show eth0'))
      await use('nameserver fe80::53%eth0')
      await use(`nameserver fe80::53%${ifindex}`)
      await runShellCommand(h2, 'ip6tables -A INPUT -p udp --dport 53 -j DROP')
      await use(`nameserver fe80::53%${ifindex}\noptions use-vc`)
      const cut = await ask(near, '+noedns', '+ignore', 'many.test')
      assert.match(cut.output, /flags:.* tc\b/)
      assert.deepEqual((await ask(near, '+noedns', 'many.test')).answers, many.toSorted())
      await runShellCommand(h2, 'ip6tables -F INPUT')
      await writeFile(resolvConfPathOf(h1), before)
      await answers(near, 'www.test', ['192.0.2.2'])
    })

    await t.test("come from nerdctl's call, whose result has the resolver", async () => {
      const runtime = new CniRuntime(h1)
      await runtime.install()
      const namespace = `${h1.namespace}-nerdctl`
      await addNamespace(namespace)
      const args = 'IgnoreUnknown=1;NERDCTL_CNI_DHCP_HOSTNAME=cache'
      const attachment = { id: 'c', ifname: 'eth0', netns: `/run/netns/${namespace}`, args }
      const result = await runtime.add(attachment)
      assert.deepEqual(result.dns, {
        nameservers: [near.at(4, 1), near.at(6, 1)],
        search: ['starling.internal', 'corp.tesT'],
      })
      await answers(far, 'cache', [result.ips[0]?.address.split('/')[0] ?? ''])
      await runtime.del(attachment)
      await answers(far, 'cache.starling.internal', [])
    })

    await t.test('outlast a flood and garbage, and so do routes and liveness', async () => {
      const routes = await routeDestinations(h2)
      const since = h2.logLines.length
      const file = join(lab.directory, 'queries')
      await writeFile(file, `${db} A\nnone.starling.internal A\nwww.test A\n`)
      const garbage = `const socket = dgram.createSocket('udp4'), end = Date.now() + 6000
        const send = () => socket.send(crypto.randomBytes(Math.random() * 80 | 0), 53, '${near.at(4, 1)}',
          () => Date.now() < end ? send() : process.exit())
        const stream = () => net.connect(53, '${near.at(4, 1)}').on('error', () => {}).on('close', stream)
          .resume().end(crypto.randomBytes(70000))
        send(); stream()`
      const flood = Promise.all([
        dnsperf(near.container, near.at(4, 1), { file, seconds: 6, open: 20_000 }),
        runAllowingFailure([
          'ip',
          'netns',
          'exec',
          near.container.namespace,
          process.execPath,
          '-e',
          garbage,
        ]),
      ])
      await h2.callApi('Announce', { prefix: '10.99.0.0/16' })
      await until('the route arrives', async () =>
        (await routeDestinations(h1)).includes('10.99.0.0/16'),
      )
      const [{ answered }, { exitCode }] = await flood
      assert.ok(answered > 1_000, `${answered} queries were answered`)
      assert.equal(exitCode, 0)
      const alarms = ['node-down', 'peer-disconnected']
      assert.deepEqual(
        h2.logLines.slice(since).filter(({ code = '' }) => alarms.includes(code)),
        [],
      )
      assert.deepEqual(await routeDestinations(h2), routes)
      await answers(near, db, [four])
    })

    await t.test(
      'outside are answered while two other containers ask for a silent zone',
      async () => {
        const file = (name: string) => join(lab.directory, name)
        await writeFile(file('silent'), 'silent.test A\n')
        await writeFile(file('www'), 'www.test A\n')
        // The name begins at this bit of the datagram.
        await runShellCommand(
          outside,
          `nft 'table ip zone { chain in { type filter hook input priority 0;
          udp dport 53 @th,168,48 0x${Buffer.from('silent').toString('hex')} drop; }; }'`,
        )
        const add = (last: number) => h1.addContainer(`${near.at(4, last)}/22`, near.at(4, 1))
        const greedy = [await add(10), await add(11)]
        const run = (
          container: { namespace: string },
          name: string,
          open: number,
          more: string[] = [],
        ) => dnsperf(container, common4, { file: file(name), seconds: 4, open, more })
        const floods = greedy.map((each) => run(each, 'silent', 2_000, ['-Q', '500']))
        const { sent, answered } = await run(near.container, 'www', 10, ['-Q', '50', '-t', '5'])
        assert.ok((await Promise.all(floods)).every((each) => each.sent > 600))
        assert.ok(sent > 0)
        assert.equal(answered, sent)
      },
    )

    await t.test('outside are not lost when a busy resolver restarts', async () => {
      const server = `const socket = dgram.createSocket('udp4', (bytes, { port, address }) => {
          bytes[2] |= 0x80
          setTimeout(() => socket.send(bytes, port, address), 100)
        }).bind(5300, () => console.log('ready'))
        process.stdin.resume().on('end', process.exit)`
      const slow = await LineBasedProcess.startInNamespace(outside.namespace, [
        process.execPath,
        '-e',
        server,
      ])
      // NAT would also redirect any later query that happens to get the same source port.
      await runShellCommand(
        outside,
        `nft 'table ip slow { chain in { type filter hook prerouting priority 0;
        udp dport 53 @th,168,32 0x${Buffer.from('slow').toString('hex')} udp dport set 5300; }
        chain out { type filter hook output priority 0; udp sport 5300 udp sport set 53; }; }'`,
      )
      const file = join(lab.directory, 'slow')
      await writeFile(file, 'slow.test A\n')
      const asking = dnsperf(near.container, common4, {
        file,
        seconds: 4,
        open: 200,
        more: ['-Q', '100', '-t', '2'],
      })
      await pause(1_000)
      process.kill(await resolverPidOf(h1), 'SIGTERM')
      const { sent, answered } = await asking.finally(() => slow.stop())
      assert.ok(sent > 100)
      assert.equal(answered, sent)
    })

    await t.test("leave the host's other packets alone, whatever bytes they carry", async () => {
      using server = await listenAndRecordSourceAddresses(near.container)
      for (const family of [4, 6] as const) {
        // Each pair of bytes is the agent's port, and the first byte of the source port is a type of ICMP.
        const fromPort = family === 4 ? 0x0303 : 0x0104
        const text = '\x1e\xad'.repeat(40)
        await sendUdpPacket(h1, near.at(family, 9), { from: near.at(family, 1), fromPort, text })
      }
      await until('both arrive', () => server.sources.length === 2)
      for (const family of [4, 6] as const) {
        const { output } = await dig(near.container, near.at(family, 1), '-p', '7854', db)
        assert.match(output, /connection refused/)
      }
    })

    await t.test('are answered by a process without privileges, and without the key', async () => {
      const status = await readFile(`/proc/${await resolverPidOf(h1)}/status`, 'utf8')
      for (const line of [/^Uid:\s+65534\s+65534\s+65534/m, /^CapPrm:\s+0+$/m])
        assert.match(status, line)
    })

    await t.test('outlive the agent, and the next one takes the resolver over', async () => {
      const before = await resolverPidOf(h1)
      for (const signal of ['SIGKILL', 'SIGTERM'] as const) {
        await h1.stopAgent(signal)
        for (const server of [common4, near.at(4, 1), common6])
          for (const transport of ['+notcp', '+tcp']) {
            const { answers: all } = await dig(near.container, server, transport, db, 'www.test')
            assert.deepEqual(all, [four, '192.0.2.2'].sort())
          }
        await startAgentWithDns(h1, options)
        await until('h1 is well', () => isHealthy(h1).catch(() => false))
      }
      assert.equal(await resolverPidOf(h1), before)
      assert.ok(!h1.logLines.some(({ code }) => code === 'firewall-restored'))
    })

    await t.test('return after a crash of the resolver, whose silence is a problem', async () => {
      const pid = await resolverPidOf(h1)
      process.kill(pid, 'SIGSTOP')
      await until('it is reported', async () =>
        (await fetchProblems(h1)).get('dns-failed')?.includes('does not answer'),
      )
      process.kill(pid, 'SIGKILL')
      await answers(near, db, [four])
      await until('h1 is well', () => isHealthy(h1))
    })

    await t.test(
      'are written again if their files have gone, and a failure is a problem',
      async () => {
        const directory = join(h1.directory, 'names')
        await mkdir(`${directory}.draft`)
        await rm(directory, { recursive: true })
        await until('it is reported', async () =>
          (await fetchProblems(h1)).get('dns-failed')?.includes('names.draft'),
        )
        await rm(`${directory}.draft`, { recursive: true })
        await answers(near, db, [four])
        await until('h1 is well', () => isHealthy(h1))
      },
    )

    await t.test('that a firewall drops are reported', async () => {
      await runShellCommand(h1, 'iptables -A INPUT -i starling0 -p tcp --dport 53 -j DROP')
      await until('it is reported', async () => (await fetchProblems(h1)).has('dns-dropped'))
      await runShellCommand(h1, 'iptables -I INPUT -i starling0 -p tcp --dport 53 -j ACCEPT')
      await until('h1 is well', () => isHealthy(h1))
    })

    await t.test('of a stopped agent stay, and those of a dead host go', async () => {
      const here = await allocate(h1, 'db', { families: [4] })
      await h2.stopAgent()
      await until('it is missed', async () => (await fetchProblems(h1)).has('node-down'))
      await answers(near, db, [...here, four])
      await h2.disconnect()
      await answers(near, db, here)
      assert.equal((await ask(near, db, 'AAAA')).status, 'NOERROR')
    })

    await t.test('leave no rule when they are switched off', async () => {
      await h1.stopAgent()
      await h1.startAgent(options)
      await until(
        'the table goes',
        async () => !/starling-dns/.test(await runShellCommand(h1, 'nft list tables')),
      )
      assert.match((await h1.cli('names')).stderr, /start it with --dns/)
      await until(
        'the resolver ends',
        async () => !/:1EAD 0/.test(await readFile(`/proc/${h1.agentPid}/net/udp`, 'utf8')),
      )
    })
  }))

test('port 53 stays with other programs, and a taken port 7853 is a problem that leaves outside names', () =>
  withLab('port53', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const www = async (place: { namespace: string }, server: string) =>
      (await dig(place, server, 'www.test')).answers[0]
    const blocker = await LineBasedProcess.startInNamespace(h1.namespace, [
      ...[
        process.execPath,
        '-e',
        "net.createServer().listen(7853, () => console.log('ready')); process.stdin.resume().on('end', process.exit)",
      ],
    ])
    await startAgentWithDns(h1, ['--seed', h1.address])
    await startAgentWithDns(h2, ['--seed', h1.address, '--dns-resolver', h1.address])
    await waitUntilReady([h1, h2])
    await using _first = await startDnsmasq(h1, '127.0.0.1', ['--address=/www.test/192.0.2.1'])
    await using _second = await startDnsmasq(h2, '127.0.0.1', ['--address=/www.test/192.0.2.2'])
    assert.match(
      String((await h1.waitForNote('dns-failed')).msg),
      /cannot listen on 172.*EADDRINUSE/,
    )
    assert.equal((await routeDestinations(h1)).length, 1)
    const runtime = new CniRuntime(h1)
    await runtime.install()
    const namespace = `${h1.namespace}-c`
    await addNamespace(namespace)
    const result = await runtime.add({ id: 'c', ifname: 'eth0', netns: `/run/netns/${namespace}` })
    assert.equal(result.dns?.nameservers, undefined)
    await until(
      'the program on port 53 stands in',
      async () => (await dig({ namespace }, common4, '+timeout=1', 'www.test')).answers[0],
    )
    await blocker.stop()
    for (const host of [h1, h2]) await until('all is well', () => isHealthy(host))
    assert.equal((await dig({ namespace }, common4, db)).status, 'NXDOMAIN')
    assert.equal(await www(h1, h2.address), '192.0.2.2')
    const { dns } = await h2.callApi('Status')
    assert.equal(await www(h2, dns?.addresses[0] ?? ''), '192.0.2.1', 'as the setting says')
  }))
