/** Compares containers' traffic through VXLAN and WireGuard with the same tunnels, set up by hand on hosts without agents. */

import { generateKeyPairSync } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Container } from '../simulations/lab/container.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { runInNamespace } from '../simulations/lab/iproute.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { until } from '../simulations/lab/poll.ts'
import { addWireguardDevice, wg } from '../simulations/lab/wireguard.ts'
import { type Benchmark, type BenchmarkOptions, figure, type Report } from './benchmark.ts'
import { program } from './cluster.ts'
import { throughput } from './throughput.ts'

interface End {
  readonly host: LabHost
  readonly address: string
}

type Pair<T> = readonly [T, T]

interface Kind {
  readonly name: string
  readonly options: readonly string[]
  readonly megabytes: number
  /** The rules that all hosts have before. */
  readonly firewall?: string
  /** Idle nodes. With three, the kernel also collects which paths carry traffic. */
  readonly others?: number
  /** Creates the device `hand` on both hosts. */
  connect(ends: Pair<End>): Promise<void>
}

/** As on a host with Docker, these rules make the kernel track all connections. */
const tracking = `table ip runtime {
  chain postrouting { type nat hook postrouting priority 100; ip saddr 192.168.200.0/24 masquerade; }
  chain forward { type filter hook forward priority 0; ct state established,related accept; }
}`

const kinds: readonly Kind[] = [
  { name: 'VXLAN', options: [], megabytes: 1_000, connect: connectVxlan },
  {
    name: 'VXLAN between hosts that track connections',
    options: [],
    megabytes: 1_000,
    firewall: tracking,
    connect: connectVxlan,
  },
  {
    name: 'the same among five nodes',
    options: [],
    megabytes: 1_000,
    firewall: tracking,
    others: 3,
    connect: connectVxlan,
  },
  {
    name: 'WireGuard',
    options: ['--encrypt', 'required'],
    megabytes: 100,
    connect: connectWireguard,
  },
]

export const tunnel: Benchmark = async (options) => {
  const reports: Report[] = []
  for (const kind of kinds) reports.push(await compare(kind, options))
  return {
    figures: reports.flatMap(({ figures }) => figures),
    notes: [
      'two hosts behind one router, in network namespaces',
      ...reports.flatMap(({ notes }) => notes),
    ],
  }
}

async function compare(kind: Kind, { quick, print }: BenchmarkOptions): Promise<Report> {
  const [rounds, megabytes, echoes] = quick ? [1, 10, 50] : [21, kind.megabytes, 500]
  print(`${kind.name}, ${rounds} rounds in turns: ${megabytes} MB by TCP, and ${echoes} echoes`)
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    for (const lan of [1, 2]) await lab.addLan(lan)
    const ends = await addEnds(lab)
    const bare = await addEnds(lab)
    for (const { namespace } of lab.hosts)
      if (kind.firewall) await runInNamespace(namespace, 'nft', kind.firewall)
    const pairs = { ours: await withAgents(ends, kind), hand: await byHand(bare, kind) }
    if (kind.others) await addOthers(lab, ends, kind.others)
    const rates = { ours: [] as number[], hand: [] as number[] }
    const trips = { ours: [] as number[], hand: [] as number[] }
    const place = ({ host, address }: End) => ({ namespace: host.namespace, address })
    const native: number[] = []
    for (const [from, to] of Object.values(pairs))
      await until('packets pass', async () => (await from.ping(to, 1)).received === 1)
    for (let round = 0; round < rounds; round += 1) {
      native.push(await throughput(place(bare[0]), place(bare[1]), megabytes))
      for (const way of round % 2 ? (['ours', 'hand'] as const) : (['hand', 'ours'] as const)) {
        const [from, to] = pairs[way]
        rates[way].push(await throughput(from, to, megabytes))
        const { medianMs } = await from.ping(to, echoes, 1)
        if (medianMs !== undefined) trips[way].push(medianMs)
      }
    }
    const beside = (samples: readonly number[]) => ({
      against: { what: 'by hand', samples },
      goal: { ratioMin: 0.97 },
    })
    const { encryption } = await ends[0].host.callApi('Status')
    return {
      figures: [
        figure(`megabytes through ${kind.name}`, '/s', rates.ours, beside(rates.hand)),
        figure('  the same', '/s', rates.ours, {
          against: { what: 'host to host', samples: native },
        }),
        figure(`round trip through ${kind.name}`, 'ms', trips.ours, beside(trips.hand)),
      ],
      notes: encryption?.userspace
        ? ['this kernel has no WireGuard, so both use wireguard-go']
        : [],
    }
  } finally {
    await lab.down()
  }
}

async function addEnds(lab: Lab): Promise<Pair<End>> {
  const add = async (lan: number): Promise<End> => {
    const host = await lab.addHost()
    return { host, address: await lab.moveToLan(host, lan) }
  }
  return [await add(1), await add(2)]
}

async function withAgents(ends: Pair<End>, { options }: Kind): Promise<Pair<Container>> {
  for (const { host } of ends)
    await host.startAgent(['--seed', ends[0].address, ...options], program)
  const attach = async ({ host }: End): Promise<Container> => {
    await host.waitForNote('claim-confirmed')
    const { subnets } = await host.callApi('Status', { wait: true, timeoutMs: 30_000 }, 40_000)
    return addContainer(host, subnets[0]?.gateway ?? '')
  }
  return [await attach(ends[0]), await attach(ends[1])]
}

async function addOthers(lab: Lab, ends: Pair<End>, count: number): Promise<void> {
  for (let added = 0; added < count; added += 1) {
    const host = await lab.addHost()
    await lab.moveToLan(host, 1)
    await host.startAgent(['--seed', ends[0].address], program)
  }
  for (const { host } of ends)
    await until('the table is there', async () =>
      (await runInNamespace(host.namespace, 'nft', 'list', 'tables')).includes('starling-paths'),
    )
}

/** The first host has the subnet 10.99.0.0/22, and the second 10.99.4.0/22. */
async function byHand(ends: Pair<End>, { connect }: Kind): Promise<Pair<Container>> {
  await connect(ends)
  const attach = async (at: 0 | 1): Promise<Container> => {
    const { host } = ends[at]
    await runInNamespace(host.namespace, 'sysctl', '-w', 'net.ipv4.ip_forward=1')
    await host.ip('link add starling0 up type bridge')
    await host.ip(`addr add 10.99.${4 * at}.1/22 dev starling0`)
    await host.ip('link set hand up')
    await host.ip(`route add 10.99.${4 - 4 * at}.0/22 via 10.99.${4 - 4 * at}.1 dev hand onlink`)
    return addContainer(host, `10.99.${4 * at}.1`)
  }
  return [await attach(0), await attach(1)]
}

const addContainer = (host: LabHost, gateway: string): Promise<Container> =>
  host.addContainer(gateway.replace(/1$/, '9/22'), gateway)

async function connectVxlan(ends: Pair<End>): Promise<void> {
  for (const [at, { host }] of ends.entries())
    await host.ip(
      `link add hand mtu 1450 type vxlan id 7 dstport 4789 remote ${ends[1 - at]?.address}`,
    )
}

async function connectWireguard(ends: Pair<End>): Promise<void> {
  for (const { host } of ends) {
    await addWireguardDevice(host, 'hand')
    const { d = '' } = generateKeyPairSync('x25519').privateKey.export({ format: 'jwk' })
    const file = join(host.directory, 'key')
    await writeFile(file, Buffer.from(d, 'base64url').toString('base64'), { mode: 0o600 })
    await wg(host, `set hand listen-port 51820 private-key ${file}`)
  }
  for (const [here, there] of [ends, [ends[1], ends[0]]] as const) {
    const key = await wg(there.host, 'show hand public-key')
    await wg(
      here.host,
      `set hand peer ${key} endpoint ${there.address}:51820 allowed-ips 10.99.0.0/16`,
    )
  }
}
