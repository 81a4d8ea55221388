/** Tests the policy that an agent sets in Docker's place. Docker's own chain and bridge stand in for dockerd. */

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { executable, type LabHost } from '../../simulations/lab/host.ts'
import {
  addNeighbouringHosts,
  addressesBehindHost,
  canPingAddress,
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

const addDocker = `set -e; sysctl -qw net.ipv4.ip_forward=0; ip link add docker0 type bridge
  iptables -N DOCKER; iptables -A FORWARD -o docker0 -j DOCKER`

/** Hides this machine's /etc, which may say that it is a router. */
async function start(host: LabHost, options: readonly string[]): Promise<void> {
  const script = `#!/bin/sh -e
    mkdir -p "$0.etc"; cp -a /etc/alternatives "$0.etc"; mount --bind "$0.etc" /etc
    exec '${executable}' "$@"`
  const program = join(host.directory, 'without-etc')
  await mkdir(host.directory, { recursive: true })
  await writeFile(program, script, { mode: 0o755 })
  await host.startAgent(options, program)
}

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
    await start(host, dualStackPoolFlags)
    for (const program of ['iptables', 'ip6tables'])
      await forwardShows(host, /-P FORWARD DROP/, program)
    await until('all is well', () => isHealthy(host))
    const { sent, received } = await stop()
    assert.equal(received, sent, 'the tunnel loses nothing')

    await runShellCommand(host, 'ip6tables -F')
    await until('a flush is repaired', () => canPing(far, near, 6))

    await runShellCommand(host, 'nft delete table ip6 filter')
    await forwardShows(host, /-P FORWARD DROP.*STARLING-PASS/s, 'ip6tables')

    for (const command of ['announce', 'withdraw']) {
      await host.cli(command, '192.168.8.0/24')
      await until(`the rules follow ${command}`, async () => {
        const rules = await runShellCommand(host, 'iptables -S')
        return rules.includes('STARLING-PASS-FROM') === (command === 'announce')
      })
    }

    await runShellCommand(host, `iptables -A FORWARD -s ${far.at(4, 9)} -j DROP`)
    await forwardShows(host, /-j DROP\n-A FORWARD -j STARLING-PASS/)
    assert.equal(await canPing(far, near), false)

    await host.stopAgent()
    await runShellCommand(host, 'iptables -P FORWARD ACCEPT; iptables -D FORWARD -j STARLING-PASS')
    await start(host, dualStackPoolFlags)
    await forwardShows(host, /-P FORWARD ACCEPT.*STARLING-PASS/s)
  }))

test('a relay passes the policy without openForward', () =>
  withLab('forward-relay', async (lab) => {
    const server = await addPublicHost(lab, 1)
    const hidden = [...(await addNatSite(lab, 2, 1)), ...(await addNatSite(lab, 3, 1))]
    await runShellCommand(server, addDocker)
    const encrypted = ['--cluster-key', '5a'.repeat(32), '--encrypt', 'required']
    for (const host of lab.hosts)
      await start(host, ['--seed', '198.18.1.2', ...dualStackPoolFlags, ...encrypted])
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
    await start(host, ['--bridge', 'br0', '--next-hop', host.address, '--open-forward'])
    await waitUntilReady([host])
    await forwardShows(host, /-P FORWARD DROP.*--comment starling/s)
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

test('a policy that the operator has set gets no exemption', () =>
  withLab('forward-own', async (lab) => {
    const host = await lab.addHost()
    await runShellCommand(host, `${addDocker}; iptables -P FORWARD DROP`)
    await start(host, [])
    await until('the agent has decided', async () =>
      (await runShellCommand(host, 'sysctl -n net.ipv4.conf.lo.tag')).startsWith('8330'),
    )
    assert.doesNotMatch(await runShellCommand(host, 'iptables -S'), /STARLING/)
  }))
