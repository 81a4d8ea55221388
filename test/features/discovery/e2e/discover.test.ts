/** Tests agents that find each other on the LAN, and `--dry-run`, with real hosts. */

import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { executable, type LabHost } from '../../../../simulations/lab/host.ts'
import type { Lab } from '../../../../simulations/lab/lab.ts'
import {
  fetchPeerNames,
  fetchProblems,
  runShellCommand,
  subnetOf,
  until,
  waitForConvergence,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'

const key = ['--cluster-key', '11'.repeat(32)]
const otherKey = ['--cluster-key', '22'.repeat(32)]

test('agents without seeds find each other on their uplink, and nowhere else', () =>
  withLab('discover', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const stranger = await lab.addHost()
    await addBridge(h1)
    const avahi = await listenOn5353(h1, { shared: true })
    const blocker = await listenOn5353(stranger, { shared: false })

    await Promise.all([h1.startAgent(key), h2.startAgent(key), stranger.startAgent(otherKey)])
    await waitUntilReady([h1, h2])
    await met(h1, h2)
    assert.match(
      (await h1.cli('status')).stdout,
      /^admission +by the cluster key; discovery on eth0 hears 1 agent$/m,
    )

    await once(avahi, 'message')
    assert.deepEqual(await spoken(h1, 'docker0'), { packets: 0, isMember: false })
    const onUplink = await spoken(h1, 'eth0')
    assert.ok(onUplink.packets > 0 && onUplink.isMember)

    await stranger.waitForNote('claim-confirmed')
    assert.match(
      (await fetchProblems(stranger)).get('discovery-failed') ?? '',
      /eth0: .*EADDRINUSE/,
    )
    blocker.kill()
    await until('the port is shared again', async () => !(await fetchProblems(stranger)).size)
    assert.deepEqual(await fetchPeerNames(stranger), ['h3'])
    assert.deepEqual(await fetchPeerNames(h1), ['h1', 'h2'])

    await moves(lab, [h1, h2])
    await rehearses(lab, h2)
  }))

test('hosts with only IPv6 find each other, too', () =>
  withLab('discover6', async (lab) => {
    const hosts = [await lab.addHost(), await lab.addHost()]
    const pool = ['--pool', 'fd00:10::/40', '--prefix-length', '64']
    for (const [index, host] of hosts.entries()) {
      const address = `fd00:1::${index + 1}/64`
      await runShellCommand(
        host,
        `ip -4 addr flush dev eth0; ip -6 addr add ${address} dev eth0 nodad`,
      )
    }
    // Once this address has passed its duplicate check, the kernel would rather send from the link-local one.
    for (const host of hosts)
      await until('its addresses stand', async () => !(await stateOf(host)).includes('tentative'))
    for (const host of hosts) await host.startAgent([...pool, ...key])
    await waitUntilReady(hosts)
    await met(...hosts)
    for (const host of hosts) {
      assert.match(await runShellCommand(host, 'ip maddr show dev eth0'), /ff02::fb/)
    }
  }))

/** On a busy machine, a handshake may take longer than an agent waits, and each then claims alone. */
async function met(...hosts: readonly LabHost[]): Promise<void> {
  const names = hosts.map(({ name }) => name).join()
  for (const host of hosts) {
    const isMet = async () => (await fetchPeerNames(host)).join() === names
    await until(`${host.name} knows ${names}`, isMet)
  }
}

/** A host whose uplink gets a new address is found there. */
async function moves(lab: Lab, [h1, h2]: readonly [LabHost, LabHost]): Promise<void> {
  await h1.stopAgent()
  const before = h2.logLines.length
  await runShellCommand(h2, 'ip addr flush dev eth0 scope global; ip addr add 10.0.9.9/16 dev eth0')
  await h2.waitForNote('uplink-located', { after: before })
  const late = await lab.addHost()
  await late.startAgent(key)
  const met = await late.waitForNote('peer-connected')
  assert.match(met.msg, / at 10\.0\.9\.9:/)
  await late.waitForNote('claim-confirmed')
  await late.stopAgent()
}

/** A dry run beside a cluster changes nothing, is seen by nobody, and predicts what the start then does. */
async function rehearses(lab: Lab, member: LabHost): Promise<void> {
  const host = await lab.addHost()
  const copy = await lab.addHost()
  await runShellCommand(host, 'sysctl -qw net.ipv4.ip_forward=0')
  await until('its addresses stand', async () => !(await stateOf(host)).includes('tentative'))
  const state = await stateOf(host)
  const peers = await fetchPeerNames(member)
  const plan = await rehearse(host)
  assert.equal(plan.heard, 'peers')
  assert.equal(await stateOf(host), state)
  assert.deepEqual(await fetchPeerNames(member), peers)

  await runShellCommand(copy, plan.commands.join('\n'))
  await host.startAgent(key)
  await host.waitForNote('claim-confirmed')
  await waitForConvergence(host)
  assert.equal(await subnetOf(host), plan.subnets[0]?.prefix)
  const written = async (on: LabHost) => [
    await on.routes(),
    await runShellCommand(on, 'ip -o addr show starling0 | awk \'$3 == "inet" { print $4 }\''),
    await runShellCommand(on, 'cat /proc/sys/net/ipv4/ip_forward'),
  ]
  assert.deepEqual(await written(copy), await written(host))

  const again = await rehearse(host)
  // Every start writes its tables again.
  const steps = again.commands.map((command) => command.split('\n')[1])
  assert.deepEqual([again.agentRuns, steps], [true, ['flush table inet starling-forward']])
  assert.equal(again.subnets[0]?.held, true)
}

interface Plan {
  readonly heard: string
  readonly agentRuns: boolean
  readonly subnets: readonly { prefix: string; held: boolean }[]
  readonly commands: readonly string[]
}

async function rehearse(host: LabHost): Promise<Plan> {
  const own = ['--name', host.name, '--state-dir', join(host.directory, 'state')]
  const words = ['agent', '--dry-run', '--json', ...own, '--socket', host.socket, ...key]
  const inside = ['netns', 'exec', host.namespace, executable, ...words]
  return JSON.parse((await promisify(execFile)('ip', inside)).stdout) as Plan
}

async function stateOf(host: LabHost): Promise<string> {
  const network = 'ip -j link; ip -j addr; ip -j route show table all; ip -j rule; nft list ruleset'
  const settings = 'grep -rs . /proc/sys/net/ipv4/conf /proc/sys/net/ipv4/ip_forward'
  return [
    (await runShellCommand(host, network)).replaceAll(/"(preferred|valid)_life_time":[0-9]+/g, ''),
    await runShellCommand(host, settings),
    await readdir(host.directory).catch(() => 'no directory'),
  ].join('\n')
}

/** Creates a bridge as Docker does, with a container behind it. Packets to port 5353 are counted per interface. */
async function addBridge(host: LabHost): Promise<void> {
  await runShellCommand(
    host,
    [
      'ip link add docker0 type bridge; ip link add veth0 type veth peer name veth1',
      'ip link set veth0 master docker0; ip link set docker0 up',
      'ip link set veth0 up; ip link set veth1 up; ip addr add 172.31.0.1/24 dev docker0',
      'nft add table inet seen; nft add chain inet seen out "{ type filter hook output priority 0; }"',
      ...['docker0', 'eth0'].map(
        (link) => `nft add rule inet seen out oifname ${link} udp dport 5353 counter`,
      ),
    ].join('\n'),
  )
}

async function spoken(
  host: LabHost,
  link: string,
): Promise<{ packets: number; isMember: boolean }> {
  const rules = await runShellCommand(host, 'nft list chain inet seen out')
  const [, packets] = new RegExp(`"${link}".*packets ([0-9]+)`).exec(rules) ?? []
  const groups = await runShellCommand(host, `ip maddr show dev ${link}`)
  return { packets: Number(packets), isMember: groups.includes('224.0.0.251') }
}

/** Starts another program that speaks multicast DNS, and prints every packet that it receives. */
async function listenOn5353(
  host: LabHost,
  { shared }: { readonly shared: boolean },
): Promise<ChildProcess> {
  const script = `
    const socket = require('node:dgram').createSocket({ type: 'udp4', reuseAddr: ${shared} })
    socket.on('message', () => process.send('heard'))
    socket.bind(5353, () => { socket.addMembership('224.0.0.251', '${host.address}'); process.send('ready') })`
  const words = ['netns', 'exec', host.namespace, process.execPath, '-e', script]
  const child = spawn('ip', words, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
  await once(child, 'message')
  return child
}
