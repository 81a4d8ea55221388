/** Tests the policy that an agent sets in Docker's place. Docker's own chain and bridge stand in for dockerd. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import {
  addNeighbouringHosts,
  addressesBehindHost,
  canPingAddress,
  networkBehindHost,
  reachableTargets,
} from '../runtimes/neighbouring-hosts.ts'
import { addNatSite, addPublicHost } from './internet.ts'
import { isHealthy, runShellCommand, until, waitUntilReady, withLab } from './lab.ts'
import {
  addContainerTo,
  canPing,
  dualStackPoolFlags,
  type HostWithContainer,
  startHostPair,
  waitUntilAllHealthy,
} from './pair.ts'
import { startAgentWithoutEtc } from './without-etc.ts'

const addDocker = `set -e; sysctl -qw net.ipv4.ip_forward=0; ip link add docker0 type bridge
  iptables -N DOCKER; iptables -A FORWARD -o docker0 -j DOCKER`

const forwardShows = (host: LabHost, pattern: RegExp, program = 'iptables') =>
  until(`FORWARD of ${program} shows ${pattern}`, async () =>
    pattern.test(await runShellCommand(host, `${program} -S FORWARD`)),
  )

test("the cluster's packets pass the policy without openForward, and the operator has the last word", () =>
  withLab('forward-rules', async (lab) => {
    const [near, far] = await startHostPair(lab)
    const { host } = near
    const stop = await far.container.startPinging(near.container)
    await host.stopAgent()
    // Forwarding stays on, and the mark says that starling has switched it on.
    await runShellCommand(host, addDocker.replace('ip_forward=0', 'conf.lo.tag=8311'))
    await startAgentWithoutEtc(host, dualStackPoolFlags)
    for (const program of ['iptables', 'ip6tables'])
      await forwardShows(host, /-P FORWARD DROP/, program)
    await until('all is well', () => isHealthy(host))
    const { sent, received } = await stop()
    assert.equal(received, sent, 'the tunnel loses nothing')

    await runShellCommand(host, '{ echo flush ruleset; nft list ruleset; } | nft --check -f -')

    await runShellCommand(host, 'ip6tables -F')
    await until('a flush is repaired', () => canPing(far, near, 6))

    await runShellCommand(host, 'nft delete table ip6 filter')
    await forwardShows(host, /-P FORWARD DROP.*STARLING-PASS/s, 'ip6tables')

    for (const command of ['announce', 'withdraw']) {
      await host.cli(command, '192.168.8.0/24')
      await until(`the rules follow ${command}`, async () => {
        const namesHosts = (await runShellCommand(host, 'iptables -S')).includes('/32 ')
        const ruleset = await runShellCommand(host, 'nft list ruleset')
        return (
          !namesHosts &&
          /set announced4 \{[^}]*192.168.8/.test(ruleset) === (command === 'announce')
        )
      })
    }

    await until('packets pass without the rule', () => canPing(far, near))
    await runShellCommand(host, `iptables -A FORWARD -s ${far.at(4, 9)} -j DROP`)
    await forwardShows(host, /-j DROP\n-A FORWARD -j STARLING-PASS/)
    assert.equal(await canPing(far, near), false)

    await host.stopAgent()
    await runShellCommand(host, 'iptables -P FORWARD ACCEPT; iptables -D FORWARD -j STARLING-PASS')
    await startAgentWithoutEtc(host, dualStackPoolFlags)
    await forwardShows(host, /-P FORWARD ACCEPT.*STARLING-PASS/s)
  }))

test('an announced network needs no rules until Docker starts, and then passes the policy', () =>
  withLab('forward-announced', async (lab) => {
    const host = await lab.addHost()
    const peer = await lab.addHost()
    const { neighbour } = await addNeighbouringHosts(lab, host)
    const { plant } = addressesBehindHost
    await runShellCommand(host, 'sysctl -qw net.ipv4.ip_forward=0')
    await startAgentWithoutEtc(host, [
      '--next-hop',
      host.address,
      '--announce',
      networkBehindHost,
      '--allow-from',
      'any',
    ])
    await peer.startAgent(['--seed', host.address])
    await waitUntilReady([host, peer])
    await until('the peer reaches the network', () => canPingAddress(peer, plant))
    assert.doesNotMatch(await runShellCommand(host, 'nft list tables'), /starling-forward/)

    await runShellCommand(host, addDocker.replace('ip_forward=0', 'ip_forward=1'))
    await forwardShows(host, /-P FORWARD DROP.*STARLING-PASS/s)
    assert.equal(await canPingAddress(peer, plant), true)
    assert.equal(await canPingAddress(neighbour, plant), false)
  }))

test('a relay passes the policy without openForward', () =>
  withLab('forward-relay', async (lab) => {
    const server = await addPublicHost(lab, 1)
    const hidden = [...(await addNatSite(lab, 2, 1)), ...(await addNatSite(lab, 3, 1))]
    await runShellCommand(server, addDocker)
    const encrypted = ['--cluster-key', '5a'.repeat(32), '--encrypt', 'required']
    for (const host of lab.hosts)
      await startAgentWithoutEtc(host, [
        '--seed',
        '198.18.1.2',
        ...dualStackPoolFlags,
        ...encrypted,
      ])
    for (const program of ['iptables', 'ip6tables'])
      await forwardShows(server, /-P FORWARD DROP/, program)
    await waitUntilAllHealthy(lab)
    const [near, far] = (await Promise.all(hidden.map(addContainerTo))) as [
      HostWithContainer,
      HostWithContainer,
    ]
    for (const family of [4, 6] as const)
      await until('packets pass', () => canPing(near, far, family))
  }))

test('a bridge that carries the LAN is opened only for containers', () =>
  withLab('forward-bridge', async (lab) => {
    const host = await lab.addHost()
    const { neighbour } = await addNeighbouringHosts(lab, host)
    await runShellCommand(
      host,
      `${addDocker}; ip link add br0 up type bridge; ip link set eth0 master br0
      ip address flush dev eth0; ip address add ${host.address}/16 dev br0`,
    )
    await startAgentWithoutEtc(host, [
      '--bridge',
      'br0',
      '--next-hop',
      host.address,
      '--open-forward',
    ])
    await waitUntilReady([host])
    await forwardShows(host, /-P FORWARD DROP.*-j STARLING\n/s)
    const { stdout } = await host.cli('ip', 'allocate', 'c1')
    const container = stdout.trim()
    assert.deepEqual(await reachableTargets(neighbour, { office: addressesBehindHost.office }), [])
    await runShellCommand(
      neighbour,
      `ip address add ${container}/22 dev eth0; ip route change default via ${host.address} src ${container}`,
    )
    await until('an address of the pool gets through', () =>
      canPingAddress(neighbour, addressesBehindHost.office),
    )
  }))

test('an agent limits forwarding again after down --rules-only, on a host with guests', () =>
  withLab('forward-rules-only', async (lab) => {
    const host = await lab.addHost()
    const { neighbour } = await addNeighbouringHosts(lab, host)
    const { office, office6 } = addressesBehindHost
    await runShellCommand(
      host,
      `ip link add incusbr0 up type bridge; ip address add fd00:9::1/64 dev incusbr0 nodad; ${addDocker}
      sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.lo.tag=8411`,
    )
    const assertAgentCloses = async () => {
      for (const address of [office, office6])
        await until(`the host routes to ${address}`, () => canPingAddress(neighbour, address))
      await startAgentWithoutEtc(host, dualStackPoolFlags)
      for (const program of ['iptables', 'ip6tables']) {
        await forwardShows(host, /-P FORWARD DROP/, program)
        assert.match(await runShellCommand(host, `${program} -S`), /-i incusbr0 -j ACCEPT/)
      }
      assert.deepEqual(await reachableTargets(neighbour, { office, office6 }), [])
    }
    await assertAgentCloses()
    await host.stopAgent()
    await host.cliInNamespace('down', '--rules-only')
    assert.doesNotMatch(await runShellCommand(host, 'nft list ruleset'), /starling/i)
    await assertAgentCloses()
  }))

test('a policy that the operator has set gets no exemption', () =>
  withLab('forward-own', async (lab) => {
    const host = await lab.addHost()
    await runShellCommand(host, `${addDocker}; iptables -P FORWARD DROP`)
    await startAgentWithoutEtc(host, [])
    await until('the agent has decided', async () =>
      (await runShellCommand(host, 'sysctl -n net.ipv4.conf.lo.tag')).startsWith('8330'),
    )
    assert.doesNotMatch(await runShellCommand(host, 'iptables -S'), /STARLING/)
  }))

test('with allowFrom, an uplink that is a bridge still bridges, but routes for nobody', () =>
  withLab('forward-uplink', async (lab) => {
    const host = await lab.addHost()
    const neighbour = await lab.addHost()
    const guest = await lab.addHost()
    await runShellCommand(
      host,
      `set -e; sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.default.send_redirects=0
      ip link add br0 up type bridge nf_call_iptables 1; ip link set eth0 master br0
      ip link add guest up master br0 type veth peer name eth1 netns ${guest.namespace}
      ip address flush dev eth0; ip address add ${host.address}/16 dev br0; ip route add 192.0.2.1 via ${guest.address}`,
    )
    await runShellCommand(
      guest,
      `set -e; ip link delete eth0; ip link set eth1 up; ip address add ${guest.address}/16 dev eth1; ip address add 192.0.2.1 dev lo`,
    )
    await neighbour.ip(`route add 192.0.2.1 via ${host.address}`)
    const targets = { bridged: guest.address, routed: '192.0.2.1' }
    await startAgentWithoutEtc(host, ['--interface', 'br0', '--allow-from', 'none'])
    await waitUntilReady([host])
    assert.deepEqual(await reachableTargets(neighbour, targets), ['bridged'])
    const status = (await host.cli('status')).stdout.replace(/\s+/g, ' ')
    assert.ok(status.includes(`did not route for ${neighbour.address} `), status)
    await host.stopAgent()
    await startAgentWithoutEtc(host, ['--interface', 'br0', '--allow-from', 'any'])
    await until('it routes with any', () => canPingAddress(neighbour, targets.routed))
  }))
