/** Network topologies in which public servers and LANs behind NAT connect across a simulated internet. */

import assert from 'node:assert/strict'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { addNatSite, addPublicHost } from './internet.ts'
import { runShellCommand, until } from './lab.ts'
import { addContainerTo, canPing, transferBulkData, waitUntilAllHealthy } from './pair.ts'
import { startCanaryTraffic, startPlaintextDetector } from './plaintext-detector.ts'
import {
  mandatoryEncryptionFlags,
  patternForEncryptedRoute,
  type UnderlayScenario,
  type UnderlayTestContext,
} from './underlays.ts'

const seed = '198.18.1.2'
const clusterKeyFlags = ['--cluster-key', '5a'.repeat(32)]
const options = [...clusterKeyFlags, ...mandatoryEncryptionFlags]
const routerOf = ({ name }: Lab, number: number) => ({ namespace: `${name}-router${number}` })

async function buildServerAndNatHost(lab: Lab): Promise<void> {
  await addPublicHost(lab, 1)
  await addNatSite(lab, 2, 1)
}

/**
 * Builds a public server, and two hosts behind one NAT router. The second host is on a guest network, which the router
 * isolates from the first.
 */
async function buildGuestNetwork(lab: Lab): Promise<void> {
  await addPublicHost(lab, 1)
  const [, guest] = (await addNatSite(lab, 2, 2)) as [LabHost, LabHost]
  await runShellCommand(
    routerOf(lab, 2),
    `set -e; ip link set ${guest.port} nomaster; ip addr add 192.168.2.1/24 dev ${guest.port}
    iptables -A FORWARD -s 192.168.0.0/16 -d 192.168.0.0/16 -j DROP`,
  )
  await runShellCommand(
    guest,
    'set -e; ip -4 addr flush eth0; ip addr add 192.168.2.11/24 dev eth0; ip route add default via 192.168.2.1',
  )
}

/** Builds a dual-stack server, an IPv6-only server, and an IPv4-only host behind NAT. */
async function buildMixedIpFamilies(lab: Lab): Promise<void> {
  for (const number of [1, 2]) {
    const server = await addPublicHost(lab, number)
    await runShellCommand(
      { namespace: server.switch },
      `set -e; ip addr add 2001:2:${number}::1/64 dev ${server.port} nodad; sysctl -qw net.ipv6.conf.all.forwarding=1`,
    )
    await runShellCommand(
      server,
      `set -e; ip addr add 2001:2:${number}::2/64 dev eth0 nodad; ip -6 route add default via 2001:2:${number}::1
      [ ${number} = 1 ] || ip -4 addr flush eth0`,
    )
  }
  await addNatSite(lab, 3, 1)
  await writeSeedToHostsFiles(lab, seed, '2001:2:1::2')
}

/**
 * Builds a private network of the kind that hosting providers offer, with /32 addresses behind a gateway. The second
 * host has no public address.
 */
async function buildPrivateNetwork(lab: Lab): Promise<void> {
  const server = await addPublicHost(lab, 1)
  const other = await lab.addHost()
  await ip(
    `-n ${server.switch} link add p-private type veth peer name eth1 netns ${server.namespace}`,
  )
  for (const [host, link, port, last] of [
    [server, 'eth1', 'p-private', 2],
    [other, 'eth0', other.port, 3],
  ] as const) {
    await runShellCommand(
      { namespace: host.switch },
      `set -e; ip link set ${port} nomaster up; ip addr add 10.0.0.1/32 dev ${port}; ip route add 10.0.0.${last} dev ${port}`,
    )
    await runShellCommand(
      host,
      `set -e; ip -4 addr flush ${link}; ip link set ${link} up; ip addr add 10.0.0.${last}/32 dev ${link}
      ip route add 10.0.0.0/16 via 10.0.0.1 dev ${link} onlink`,
    )
  }
  await runShellCommand(
    { namespace: server.switch },
    'iptables -A FORWARD ! -s 10.0.0.0/16 -d 10.0.0.0/16 -j DROP',
  )
}

/**
 * Builds two hosts, each behind its own NAT router. The first router forwards starling's TCP and UDP ports to its host.
 */
async function buildPortForwardedServer(lab: Lab): Promise<void> {
  await addNatSite(lab, 1, 1, '192.168.7')
  for (const port of ['tcp --dport 7871', 'udp --dport 7873'])
    await runShellCommand(
      routerOf(lab, 1),
      `iptables -t nat -A PREROUTING -i eth0 -p ${port} -j DNAT --to 192.168.7.10`,
    )
  await addNatSite(lab, 2, 1)
  await writeSeedToHostsFiles(lab, seed)
}

async function writeSeedToHostsFiles(
  { hosts }: Lab,
  ...addresses: readonly string[]
): Promise<void> {
  for (const { directory, hostsFile } of hosts) {
    await mkdir(directory, { recursive: true })
    await writeFile(hostsFile, addresses.map((address) => `${address} seed.test\n`).join(''))
  }
}

/**
 * Checks that no plaintext leaks when another VPN takes over the routing of the host `far`. Simulates that VPN's exit
 * node with a policy rule that sends all traffic to the host's router.
 */
async function checkExitNodeLeaksNothing({ lab, near, far }: UnderlayTestContext): Promise<void> {
  await using captured = await startPlaintextDetector(lab)
  await using traffic = await startCanaryTraffic(near, far)
  await traffic.waitForEchoes()
  await runShellCommand(
    far.host,
    `set -e; ip route add default via 192.168.1.1 table 52; ip -6 route add default dev eth0 table 52
    ip rule add priority 5270 lookup 52; ip -6 rule add priority 5270 lookup 52`,
  )
  await until('the kill switch drops packets in both families', async () => {
    const rules = await runShellCommand(
      far.host,
      'nft list chain inet starling-encrypt check-leaving',
    )
    return (
      captured.plaintextCount > 0 ||
      rules.match(/"starling-w" ip6? daddr \S+ counter packets \d\d/g)?.length === 2
    )
  })
  assert.equal(captured.plaintextCount, 0)
  await until('the routes to its own subnets are problems', async () => {
    const { problems } = await far.host.callApi('Status')
    return problems.filter(({ code }) => code === 'route-shadowed').length === 4
  })
}

export const internetScenarios: readonly UnderlayScenario[] = [
  {
    name: 'a host behind NAT that is set up anew',
    lan: buildServerAndNatHost,
    seed,
    options: [...options, '--tenure-ms', '5000'],
    disrupt: async ({ far: { host }, startAgent }) => {
      await host.stopAgent('SIGKILL')
      await rm(join(host.directory, 'state'), { recursive: true })
      await runShellCommand(
        host,
        'ip link del starling0; ip link del starling-w; nft flush ruleset',
      )
      const after = host.logLines.length
      await startAgent(host)
      await host.waitForLogLine('both gateways', ({ msg }) => /starling0 has .*,/.test(msg), {
        after,
      })
      return addContainerTo(host)
    },
    expectedAdvice: /\[node-down\].* (starling evict \w+)/,
    hostsWithAdvice: [0],
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: "another VPN's exit node",
    lan: buildServerAndNatHost,
    seed,
    options,
    disrupt: checkExitNodeLeaksNothing,
    expectedAdvice: /\[route-shadowed\].*: (ip (?:-6 )?rule add .*)/,
    hostsWithAdvice: [1],
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: 'an announced home LAN, and a server that gets new networks',
    lan: buildServerAndNatHost,
    seed,
    options,
    disrupt: async ({ lab, near, far }) => {
      assert.equal((await far.host.cli('announce', '192.168.1.0/24')).exitCode, 0)
      await until('the LAN is routed', async () => (await near.host.routes()).length === 2)
      for (const number of [1, 2]) {
        await runShellCommand(
          near.host,
          `ip link add new${number} up type bridge; ip addr add 10.9.${number}.1/24 dev new${number}`,
        )
        await transferBulkData(near.container, far.host, '192.168.1.10')
      }
      assert.deepEqual(
        near.host.logLines.filter(({ code }) => code === 'route-refused'),
        [],
      )
      assert.match(await near.host.ip('route'), /192\.168\.1\.0\/24 dev starling-w/)
      await far.host.cli('withdraw', '192.168.1.0/24')
      await waitUntilAllHealthy(lab)
    },
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: "a public address that changes, and a seed's name that follows",
    lan: buildPortForwardedServer,
    seed: 'seed.test',
    options,
    firstHostOptions: ['--public-address', seed],
    disrupt: async ({ lab, near, far }) => {
      await runShellCommand(
        routerOf(lab, 1),
        'set -e; ip -4 addr flush eth0; ip addr add 198.18.1.3/24 dev eth0; ip route add default via 198.18.1.1',
      )
      await ip(`-n ${near.host.switch} neigh flush all`)
      await writeSeedToHostsFiles(lab, '198.18.1.3')
      assert.ok(!(await canPing(far, near)))
    },
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: 'two networks behind one outside address, until they are linked',
    lan: buildGuestNetwork,
    seed,
    options,
    disrupt: async ({ lab, near, far }) => {
      const isRelayed = async () =>
        /h3 +IPv. +encrypted, relayed by h1/.test((await near.host.cli('peers')).stdout)
      await until('packets pass', () => canPing(near, far))
      assert.ok(await isRelayed())
      await transferBulkData(near.container, far.container, far.at(4, 9))
      await runShellCommand(routerOf(lab, 2), 'iptables -F FORWARD')
      await until('the direct path is back', async () => !(await isRelayed()), 70_000)
    },
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: 'an IPv6-only server and an IPv4-only home',
    lan: buildMixedIpFamilies,
    seed: 'seed.test',
    options,
    firstHostOptions: [],
    expectedRoute: patternForEncryptedRoute(),
    expectedRelay: 'h1',
  },
  {
    name: 'a private network beside the public one',
    lan: buildPrivateNetwork,
    seed: '10.0.0.2',
    options: clusterKeyFlags,
    firstHostOptions: [],
    expectedRoute: /src 10\.0\.0\.2 dst 10\.0\.0\.3 /,
  },
]
