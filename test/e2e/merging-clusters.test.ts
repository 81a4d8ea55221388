/** Tests two halves of a cluster that never met, claimed the same subnets, and run containers in them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import {
  fetchProblems,
  isHealthy,
  routeDestinations,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'

const pools = [
  ...['--pool', '172.16.0.0/12', '--prefix-length', '22'],
  ...['--pool', 'fd00:10::/40', '--prefix-length', '64'],
]

test('two halves with the same subnets converge to distinct ones, and containers keep their addresses', () =>
  withLab('halves', async (lab) => {
    const hosts: LabHost[] = []
    for (let index = 0; index < 4; index += 1) hosts.push(await lab.addHost())
    const [a1, a2, b1, b2] = hosts
    assert.ok(a1 && a2 && b1 && b2)
    // The second switch is not connected to the first.
    await ip(`-n ${a1.switch} link add br1 type bridge`)
    await ip(`-n ${a1.switch} link set br1 up`)
    for (const host of [b1, b2]) await ip(`-n ${host.switch} link set ${host.port} master br1`)
    const seeds = ['--seed', a1.address, '--seed', b1.address, ...pools]
    for (const host of [a1, b1]) {
      await host.startAgent([...seeds, '--join-timeout-ms', '3000'])
      await host.waitForNote('claim-confirmed', { timeoutMs: 60_000 })
    }
    for (const host of [a2, b2]) {
      await host.startAgent(seeds)
      await host.waitForNote('claim-confirmed', { timeoutMs: 60_000 })
    }
    assert.deepEqual(await Promise.all(hosts.map(subnetOf)), [
      ...['172.16.0.0/22', '172.16.4.0/22', '172.16.0.0/22', '172.16.4.0/22'],
    ])

    // Both halves run containers in the same subnet, and two containers have the same address.
    const winning = await run(a1, 'winning', '172.16.0.10')
    const kept = await run(b1, 'kept', '172.16.0.20')
    const beside = await run(b1, 'beside', '172.16.0.21')
    const third = await run(a2, 'third', '172.16.4.30')
    const doubled = '172.16.0.77'
    for (const host of [a1, b1]) await run(host, 'doubled', doubled)
    const endStream = await kept.startPinging(beside)

    for (const host of [b1, b2]) await ip(`-n ${host.switch} link set ${host.port} master br0`)
    for (const host of [b1, b2]) await host.waitForNote('claim-lost', { timeoutMs: 60_000 })
    for (const host of [b1, b2]) {
      const lost = host.logLines.findIndex(({ code }) => code === 'claim-lost')
      await host.waitForNote('claim-confirmed', { after: lost, timeoutMs: 60_000 })
    }
    await waitForConvergence(...hosts)
    const subnets = await Promise.all(hosts.map(subnetOf))
    assert.equal(new Set(subnets).size, 4)
    assert.deepEqual(
      subnets.slice(0, 2),
      ['172.16.0.0/22', '172.16.4.0/22'],
      'the earlier confirmed keep theirs',
    )
    for (const [index, host] of hosts.entries()) {
      const others = subnets.filter((_, at) => at !== index)
      const single = [kept, beside].map(({ address }) => address)
      assert.deepEqual(await routeDestinations(host), [...others, ...single].sort())
      assert.deepEqual(await winners(host), await winners(a1))
    }

    const { sent, received } = await endStream()
    assert.equal(received, sent, 'containers of one host never lost each other')
    const fresh = await run(b1, 'fresh')
    assert.ok(!fresh.address.startsWith('172.16.0.'), `${fresh.address} is of the new subnet`)
    // These containers look for each other on their own link, and the gateways answer for those on other hosts.
    for (const [from, to] of [
      [third, kept],
      [winning, kept],
      [kept, winning],
      [kept, fresh],
      [fresh, beside],
      [kept, third],
    ] as const) {
      for (const address of [to.address, addressOf6(to)]) {
        const isReached = async () => (await from.ping(address)).received === 3
        await until(`${from.name} reaches ${address} of ${to.name}`, isReached, 30_000)
      }
    }
    // Both hosts have the gateway of that subnet, and still test their paths.
    for (const [host, other] of [
      [a1, b1],
      [b1, a1],
    ] as const) {
      const since = Date.now()
      await until(
        `${host.name} gets answers from ${other.name}`,
        async () => {
          const { peers } = await host.callApi('Peers')
          const paths = peers.find(({ name }) => name === other.name)?.paths ?? []
          return paths.filter(({ answeredAt }) => Date.parse(answeredAt) > since).length === 2
        },
        60_000,
      )
    }
    const refused = await a1.cli('ip', 'allocate', 'thief', '--address', kept.address)
    assert.equal(refused.exitCode, 1)
    assert.match(refused.stderr, /172\.16\.0\.20 belongs to a container on a node that held/)

    // The loser of the subnet also loses addresses that both have granted, and reports that.
    assert.deepEqual(
      [...(await fetchProblems(b1)).keys()].filter((code) => /^(addresses|route)-/.test(code)),
      ['addresses-lost'],
    )
    const status = await b1.cli('status')
    assert.equal(status.exitCode, 1)
    assert.match(status.stdout, /1 container of this host lost its address to/)
    assert.match(status.stdout, /kept +3 of 172\.16\.0\.0\/22, which h1 has now, 1 lost/)
    assert.match((await b1.cli('ip', 'list')).stdout, new RegExp(`${doubled} .* lost to h1`))
    assert.match((await b1.cli('explain', doubled)).stdout, /lost to a container of h1/)
    assert.match((await a2.cli('explain', kept.address)).stdout, /held by manual kept/)
    assert.equal((await a1.cli('status')).exitCode, 0)

    // When the last container ends, its host gives up the old subnet, and all others drop the route.
    for (const id of ['kept', 'beside', 'doubled']) await b1.cli('ip', 'release', id)
    await waitForConvergence(...hosts)
    for (const [index, host] of hosts.entries()) {
      const others = subnets.filter((_, at) => at !== index).sort()
      await until(
        `${host.name} has subnets alone`,
        async () => (await routeDestinations(host)).join() === others.join(),
      )
    }
    const bridge = await ip(`-n ${b1.namespace} -o addr show dev starling0`)
    assert.doesNotMatch(bridge, /172\.16\.0\.1\//)
    await until('all is well', () => isHealthy(b1))
  }))

/** Starts a container with an address of each family. */
async function run(host: LabHost, id: string, asked?: string): Promise<Container> {
  const words = asked === undefined ? [] : ['--address', asked]
  const granted = await host.cli('ip', 'allocate', id, ...words, '--json')
  const { leases } = JSON.parse(granted.stdout) as { leases: { address: string; subnet: string }[] }
  const [four, six] = leases.map(({ address, subnet }) => `${address}/${subnet.split('/')[1]}`)
  const { subnets } = await host.callApi('Leases')
  const [gateway4 = '', gateway6 = ''] = subnets.map(({ gateway }) => gateway)
  const container = await host.addContainer(four ?? '', gateway4)
  await ip(`-n ${container.namespace} addr add ${six} dev eth0 nodad`)
  await ip(`-n ${container.namespace} -6 route add default via ${gateway6}`)
  sixOf.set(container, six?.split('/')[0] ?? '')
  return container
}

const sixOf = new Map<Container, string>()
const addressOf6 = (container: Container): string => sixOf.get(container) ?? ''

async function winners(host: LabHost): Promise<string[]> {
  const { claims } = await host.callApi('Claims')
  return claims
    .filter(({ standing }) => standing === 'winner')
    .map(({ prefix, node }) => `${prefix} ${node}`)
    .sort()
}
