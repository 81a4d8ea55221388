/** Follows docs/guides/outside-access.md with a machine on the LAN, and with a laptop on the operator's WireGuard. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dig } from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import {
  addWireguardDevice,
  wg,
  wireguardBindMountCommand,
} from '../../../../simulations/lab/wireguard.ts'
import { entryAddressOf, gatewayOf } from '../../../../src/core/ip/pool.ts'
import { parsePrefixOrThrow } from '../../../core/fixtures.ts'
import {
  fetchOwnSubnets,
  fetchProblems,
  runShellCommand,
  until,
  withLab,
} from '../../../e2e/lab.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { startAgentWithoutEtc } from '../../../e2e/without-etc.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import {
  labelForAutomaticServiceAddress,
  startServiceContainer,
  waitForBackends,
} from '../../services/containers.ts'
import { PeerForServiceTests } from '../../services/peer.ts'
import { assertShutOut } from '../../services/shut-out.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/outside-access.md')
const pool = '172.16.0.0/12'
const vpn = '10.99.0.0/24'
const listed = [vpn, '10.1.0.74/32', 'fd00:1::74/128']
const usual = `--seed 10.1.0.71 --cluster-key ${'5a'.repeat(32)} --masquerade --open-forward --dns --dns-resolver none --isolate projects`

/** Connects the laptop to a WireGuard of the host, which masquerades it, as most guides for a VPN advise. */
async function connectVpn(host: LabHost, laptop: LabHost): Promise<void> {
  const keys: string[] = []
  for (const [at, end] of [host, laptop].entries()) {
    await addWireguardDevice(end, 'wg0')
    await runShellCommand(end, `umask 77; wg genkey > ${end.directory}/vpn.key`)
    await wg(end, `set wg0 listen-port 51820 private-key ${end.directory}/vpn.key`)
    await runShellCommand(end, `ip address add 10.99.0.${at + 1}/24 dev wg0; ip link set wg0 up`)
    keys.push(await wg(end, 'show wg0 public-key'))
  }
  await runShellCommand(
    host,
    `iptables -t nat -A POSTROUTING -s ${vpn} ! -o starling0 -j MASQUERADE`,
  )
  await wg(host, `set wg0 peer ${keys[1]} allowed-ips 10.99.0.2/32`)
  await wg(laptop, `set wg0 peer ${keys[0]} endpoint 10.1.0.71:51820`)
  const commands = guide('From a laptop on your WireGuard', 1, {
    VPN: vpn,
    POOL: pool,
    KEY: keys[0] ?? '',
  })
  await runInNamespace(
    laptop.namespace,
    ...wireguardBindMountCommand(laptop),
    'sh',
    '-ec',
    commands,
  )
}

test('allowFrom says who else may call', (t) =>
  withLab('allow-from', async (lab) => {
    for (const lan of [1, 2]) await lab.addLan(lan)
    const addTo = async (lan: number) => {
      const host = await lab.addHost()
      await lab.moveToLan(host, lan)
      return host
    }
    // The first host has no firewall. Its neighbour and the host behind the router deny routing.
    const hosts = [await addTo(1), await addTo(1), await addTo(2)] as const
    const [h1, h2, h3] = hosts
    const desktop = await addTo(1)
    const stranger = await addTo(1)
    const laptop = await addTo(2)
    await runShellCommand(h1, 'sysctl -qw net.ipv4.ip_forward=0')
    await runShellCommand(h2, 'iptables -P FORWARD DROP; ip6tables -P FORWARD DROP')
    await runShellCommand(
      h3,
      `nft 'table inet own { chain c { type filter hook forward priority 0; policy drop; }; }'`,
    )
    const start = async (flags: (host: LabHost) => string) => {
      for (const host of hosts)
        await startAgentWithoutEtc(host, [
          ...`${usual} ${flags(host)}`.trim().split(' '),
          ...dualStackPoolFlags,
        ])
      await waitUntilAllHealthy({ hosts: [...hosts] })
    }
    const restart = async (flags: (host: LabHost) => string) => {
      await Promise.all(hosts.map((host) => host.stopAgent()))
      await start(flags)
    }
    await start(() => `--allow-from ${listed}`)
    const subnets = (await fetchOwnSubnets(h1)).map((text) => parsePrefixOrThrow(text))
    const [gateway = ''] = subnets.map((subnet) => gatewayOf(subnet).text)
    // Port 80 is for anybody, 81 for the listed machines, and 82 for the first host, the pool and one listed machine.
    const allow = `*:80,80/udp ${listed.map((each) => `${each}:81`).join(' ')} 10.1.0.71:82 ${pool}:82 10.99.0.9:82`
    const labels = `${labelForAutomaticServiceAddress};starling.allow=${allow}`
    const servers = await Promise.all(
      hosts.map(async (host) => {
        const service = host === h3 ? 'web.shop' : `${host.name}.shop`
        const { addresses, namespace } = await startServiceContainer(host, {
          name: host.name,
          service,
          labels,
        })
        const ofService = await waitForBackends(hosts, service, 1)
        return { host, namespace, addresses: [...addresses, ...ofService] }
      }),
    )
    await connectVpn(h1, laptop)
    const onLan = guide('From a LAN', 1, { POOL: pool, HOST: '10.1.0.71', GATEWAY: gateway })
    assert.equal((await runShellCommand(desktop, onLan)).trim(), servers[2]?.addresses[2])
    assert.equal(await runShellCommand(stranger, onLan), '')
    for (const each of [desktop, stranger]) await each.ip('route add fd00:10::/48 via fd00:1::71')
    const peerOn = ({ namespace, name }: LabHost) => PeerForServiceTests.start(namespace, name)
    const [ofDesktop, ofStranger, ofLaptop, ofH1] = await Promise.all([
      peerOn(desktop),
      peerOn(stranger),
      peerOn(laptop),
      peerOn(h1),
      peerOn(h2),
    ])
    const addressesOn = (...some: readonly LabHost[]) =>
      servers.flatMap(({ host, addresses }) => (some.includes(host) ? addresses : []))
    const assertCannotCall = (
      client: PeerForServiceTests,
      addresses: readonly string[],
      port = 80,
    ) =>
      assertShutOut({
        client,
        requests: addresses.map((to) => ({ to, port })),
        receivers: [...servers, laptop, h2].map(({ namespace }) => namespace),
        // Every path leads through the first host, which may call all of these.
        async follow() {
          const entrances = client === ofLaptop ? ['10.99.0.1'] : ['10.1.0.71', 'fd00:1::71']
          for (const to of entrances) assert.match(await client.call(to), /^h1</, to)
          for (const to of addresses) assert.match(await ofH1.call(to), /^h\d</, to)
        },
      })
    const assertListedGetIn = async () => {
      for (const [client, own] of [
        [ofDesktop, ['10.1.0.74', 'fd00:1::74']],
        [ofLaptop, ['10.99.0.2']],
      ] as const) {
        for (const { host, addresses } of servers) {
          const reachable = addresses.filter((to) => own.length > 1 || !to.includes(':'))
          const sources = host === h1 ? own : subnets.map((subnet) => entryAddressOf(subnet).text)
          for (const to of reachable)
            for (const options of [{ bytes: 20_000 }, { isUdp: true }, { port: 81 }])
              assert.equal(
                await client.call(to, options),
                `${host.name}<${sources[to.includes(':') ? 1 : 0]}`,
                to,
              )
          await assertCannotCall(client, reachable, 82)
        }
      }
      for (const { host, addresses } of servers)
        assert.equal(await ofH1.respondingServers(addresses[0] ?? '', { port: 82 }), host.name)
      await assertCannotCall(ofStranger, addressesOn(...hosts))
    }

    await t.test(
      'on direct and tunnelled paths, without the rights of the first host',
      assertListedGetIn,
    )

    await t.test("the gateway answers only for the cluster's names", async () => {
      for (const transport of ['+tcp', '+notcp']) {
        const { answers } = await dig(laptop, gateway, transport, 'web.shop.starling.internal')
        assert.deepEqual(answers, [servers[2]?.addresses[2]])
        assert.equal((await dig(laptop, gateway, transport, 'example.test')).status, 'REFUSED')
      }
    })

    await stranger.ip(`route add ${vpn} via 10.1.0.71`)
    await wg(laptop, `set wg0 peer ${await wg(h1, 'show wg0 public-key')} allowed-ips 0.0.0.0/0`)
    await laptop.ip('route add 10.1.0.75 dev wg0')

    await t.test(
      'the host routes for nobody else, and not to the other hosts themselves',
      async () => {
        await assertCannotCall(ofStranger, ['10.99.0.2'])
        const [ofH2 = ''] = (await fetchOwnSubnets(h2)).map(
          (text) => gatewayOf(parsePrefixOrThrow(text)).text,
        )
        await assertCannotCall(ofLaptop, [ofH2])
      },
    )

    await t.test('explain and status say what is in the way', async () => {
      const { stdout } = await h1.cli(
        'explain',
        '10.1.0.75',
        addressesOn(h1)[0] ?? '',
        '--port',
        '80',
      )
      assert.match(stdout, /10\.1\.0\.75 is not in\s+allowFrom/)
      await runShellCommand(h1, 'iptables -t mangle -A FORWARD -i wg0 -j DROP')
      await until('it is reported', async () => (await fetchProblems(h1)).has('listed-dropped'))
      await runShellCommand(h1, 'iptables -t mangle -F')
    })

    await t.test('a host with none admits nobody, also through another host', async () => {
      await restart((host) => `--allow-from ${host === h3 ? 'none' : listed}`)
      assert.match(await ofDesktop.call(addressesOn(h2)[0] ?? ''), /^h2</)
      await assertCannotCall(ofDesktop, addressesOn(h3))
    })

    await t.test('with any, a host without a firewall admits anybody', async () => {
      await restart(() => '--allow-from any')
      for (const to of [...addressesOn(h1), '10.99.0.2'])
        assert.match(await ofStranger.call(to), /</)
    })

    await t.test('on encrypted paths', async () => {
      await restart(() => `--allow-from ${listed} --encrypt required`)
      await assertListedGetIn()
    })
  }))
