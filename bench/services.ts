/** Measures service addresses: connections among 5,000 services, a container that stops, and a LAN address beside keepalived. */

import { request } from 'node:http'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { createImageFromPrograms } from '../simulations/chaos/image.ts'
import { compileCProgram } from '../simulations/lab/compiler.ts'
import { LabDockerd } from '../simulations/lab/dockerd.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { runInNamespace } from '../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { memoryMb } from '../simulations/lab/processes.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import {
  type Cluster,
  firewallOfUp,
  noObserver,
  program,
  seedOptions,
  startAgents,
  withCluster,
} from './cluster.ts'
import { CrowdNodes, serviceAddressOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'
import { measureMoves } from './lan-address.ts'

export const services: Benchmark = async ({ quick, print, hosts = quick ? 2 : 16 }) => {
  const count = quick ? 50 : 5_000
  print(`one agent with ${count} services of three containers`)
  const many = await withCluster(2, (cluster) => measureMany(cluster, count, quick))
  print(`${hosts} agents, and a container of Docker that is told to stop`)
  const stops = await withCluster(hosts, (cluster) => measureSpread(cluster, quick ? 1 : 20))
  print('a LAN address on three hosts, with starling and with keepalived')
  const moves = await withCluster(4, (cluster) => measureMoves(cluster, quick ? 1 : 10))
  if (!many || !stops || !moves) return { figures: [], notes: [noObserver] }
  return {
    figures: [
      ...many,
      figure(`stop signal to the rules of the last of ${hosts} hosts`, 'ms', stops, {
        goal: { medianMax: 200 },
      }),
      ...moves.figures,
    ],
    notes: ['the hosts of the many services are played', ...moves.notes],
  }
}

async function measureMany({ hosts }: Cluster, count: number, quick: boolean): Promise<Figure[]> {
  const [host, stage] = hosts as [LabHost, LabHost]
  const nodes = new CrowdNodes({ size: 256, services: count })
  await using _players = await startPlayers(hosts, nodes, 2)
  const dockerd = new LabDockerd(host)
  await dockerd.createMountNamespace()
  await host.startAgent([...(await enlist(host, nodes)), ...optionsFor(dockerd)], program)
  await wellOff(host)
  const [{ prefix = '', gateway = '' } = {}] = (await host.callApi('Status')).claims
  const client = await host.addContainer(prefix.replace('.0/', '.9/'), gateway)
  const connects = compileCProgram(new URL('./connects.c', import.meta.url))
  const server = await LineBasedProcess.startInNamespace(stage.namespace, [connects, 'serve', '81'])
  const direct: number[] = []
  const through: number[] = []
  for (let round = 0; round < (quick ? 1 : 15); round += 1) {
    const address = serviceAddressOf((round * 331) % count)
    const { translation } = await host.callApi('Explain', { address })
    const backend = /: ([\d.]+)/.exec(translation)?.[1] ?? ''
    const medians = await runInNamespace(client.namespace, connects, '81', '2000', backend, address)
    for (const [at, text] of medians.split(' ').entries()) [direct, through][at]?.push(Number(text))
  }
  await server.stop()
  const memory = memoryMb(host.agentPid ?? 0)
  const stops = await measureStops(dockerd, [host], quick ? 1 : 20)
  return [
    figure(`connect() through one of ${count} services`, 'ms', through, {
      against: { what: 'direct', samples: direct },
      goal: { ratioMin: 0.91 },
    }),
    figure(`stop signal to the rules of its own host, among ${count} services`, 'ms', stops),
    figure('RSS of that agent', 'MB', [memory.rss]),
  ]
}

async function measureSpread(cluster: Cluster, rounds: number): Promise<number[]> {
  const [host] = cluster.hosts as [LabHost]
  const dockerd = new LabDockerd(host)
  await dockerd.createMountNamespace()
  await startAgents(cluster, program)
  await host.stopAgent()
  await host.startAgent(
    [...seedOptions(cluster.hosts), ...firewallOfUp, ...optionsFor(dockerd)],
    program,
  )
  await wellOff(host)
  return measureStops(dockerd, cluster.hosts, rounds)
}

const optionsFor = ({ pluginSocket, endpoint }: LabDockerd): string[] => [
  ...['--docker-plugin', pluginSocket, '--docker-socket', endpoint.replace('unix://', '')],
]

/** The container ignores its signal, so only Docker's event can take it out. The first host has the dockerd. */
async function measureStops(
  dockerd: LabDockerd,
  hosts: readonly LabHost[],
  rounds: number,
): Promise<number[]> {
  const [host] = hosts as [LabHost]
  const { docker, endpoint } = dockerd
  await dockerd.start('end with it')
  await createImageFromPrograms(docker, 'sleeper', {
    root: join(host.directory, 'image'),
    programs: ['sleep'],
  })
  await host.cliInNamespace('docker', 'network', 'starling', '--docker-host', endpoint)
  const start = (name: string) =>
    docker.run(
      ...`run -d --name ${name} --network starling --network-alias api --label starling.address=auto sleeper sleep inf`.split(
        ' ',
      ),
    )
  await start('staying')
  await pause(5_000)
  const monitor = [
    'sh',
    '-c',
    'nft monitor destroy elements 2> /dev/null & echo ready; cat; kill $!',
  ]
  const times = new Map<LabHost, number>()
  const taken: number[] = []
  const monitors = await Promise.all(
    hosts.map((each) =>
      LineBasedProcess.startInNamespace(
        each.namespace,
        monitor,
        () => void times.set(each, times.get(each) ?? monotonicNow()),
      ),
    ),
  )
  for (let round = 0; round < rounds; round += 1) {
    await start('api')
    await pause(1_500)
    times.clear()
    const startedAt = monotonicNow()
    request(
      {
        socketPath: endpoint.replace('unix://', ''),
        method: 'POST',
        path: '/containers/api/kill?signal=TERM',
      },
      (answer) => answer.resume(),
    ).end()
    await until('all hosts have taken it out', () => times.size === hosts.length)
    taken.push(Math.max(...times.values()) - startedAt)
    await docker.run('rm', '--force', 'api')
  }
  await Promise.all(monitors.map((each) => each.stop()))
  await dockerd.stop()
  return taken
}
