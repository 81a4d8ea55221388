/** Times the commands and API calls of one agent in a played cluster, and in one that is ten times as large. */

import { dirname } from 'node:path'
import { promisify } from 'node:util'
import grpc from '@grpc/grpc-js'
import { startAgentWithDns } from '../simulations/lab/dns.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { runInNamespace } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { readProto } from '../src/api/read-proto.ts'
import { buildGrpcServiceDefinition, findGrpcMethodOrThrow } from '../src/api/service.ts'
import { type Benchmark, type BenchmarkOptions, figure } from './benchmark.ts'
import { type Cluster, noObserver, withCluster } from './cluster.ts'
import { CrowdNodes, nameOf, serviceAddressOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

type Work = readonly [what: string, run: () => Promise<unknown>]

export const commands: Benchmark = async (options) => {
  const size = options.quick ? 10 : 100
  const small = await withCluster(2, (cluster) => measure(cluster, size, options))
  const large = await withCluster(2, (cluster) => measure(cluster, 10 * size, options))
  if (!small || !large) return { figures: [], notes: [noObserver] }
  return {
    figures: [...large].map(([what, samples]) =>
      figure(what, 'ms', samples, {
        against: { what: `${size} nodes`, samples: small.get(what) ?? [] },
      }),
    ),
    notes: [`${10 * size} nodes with 37 containers each, and a service for every other node`],
  }
}

async function measure({ hosts }: Cluster, size: number, options: BenchmarkOptions) {
  const { quick, print, program } = options
  const [host] = hosts as [LabHost]
  print(`one agent among ${size} nodes`)
  const nodes = new CrowdNodes({ size, names: 37, hasAliases: true, services: size / 2 })
  await using _players = await startPlayers(hosts, nodes, 1)
  const settings = [...(await enlist(host, nodes)), '--dns-resolver', 'none']
  await startAgentWithDns(host, settings, program)
  await wellOff(host)
  const client = new grpc.Client(`unix:${host.socket}`, grpc.credentials.createInsecure())
  using _client = { [Symbol.dispose]: () => client.close() }
  const path = `PATH=${dirname(process.execPath)}:${process.env.PATH}`
  const run = (line: string) =>
    runInNamespace(
      host.namespace,
      'env',
      path,
      program,
      ...line.split(' '),
      '--socket',
      host.socket,
    )
  const samples = new Map<string, number[]>()
  await host.withApi(async (api) => {
    // Untyped, because the benchmarks must compile without the features that have some of these calls.
    const call = (name: string, request = {}): Work => [
      name,
      () => api.call(name as never, request as never, 30_000),
    ]
    const all = [
      ...commandLines.map((line): Work => [`starling ${line}`, () => run(line)]),
      ...['Status', 'Claims', 'Routes', 'Peers', 'Names', 'Services'].map((name) => call(name)),
      ...['Policy', 'Leases', 'Events', 'Settings', 'Resync'].map((name) => call(name)),
      call('Explain', { address: serviceAddressOf(3) }),
      call('ExplainPrefix', { prefix: '172.16.0.0/14' }),
      call('ExplainNode', { node: 'node-7' }),
      call('Announce', { prefix: announced }),
      call('Withdraw', { prefix: announced }),
      call('AllocateLease', { id: 'vm' }),
      call('ReleaseLease', { id: 'vm' }),
      ...stellarCalls(client),
    ]
    // In turns, so that each call follows a change, and no answer comes from a cache.
    for (let round = 0; round < (quick ? 1 : 7); round += 1) {
      for (const [what, work] of all) {
        const from = monotonicNow()
        await work()
        samples.set(what, [...(samples.get(what) ?? []), monotonicNow() - from])
      }
      await wellOff(host)
    }
  })
  return samples
}

const announced = '192.168.77.0/24'

const commandLines = [
  ...['status', 'status --json', 'status --cluster', 'top --once', 'config', 'key status'],
  ...['claims', 'routes', 'peers', 'names', 'services', 'policy', 'ip list'],
  ...['explain node-7', 'explain 172.16.0.0/14', `explain ${serviceAddressOf(3)}`],
  ...[`explain ${nameOf(7, 5)}`, 'resync'],
  ...[`announce ${announced}`, `withdraw ${announced}`, 'ip allocate vm', 'ip release vm'],
]

function stellarCalls(client: grpc.Client): Work[] {
  const proto = new URL('../src/features/stellar/proto/network.proto', import.meta.url)
  const name = 'stellar.services.network.v1.Network'
  const service = buildGrpcServiceDefinition(readProto(proto), name)
  const requests = {
    Subnets: {},
    Routes: {},
    GetSubnet: { node: 'node-7' },
    AllocateIP: { id: 'task' },
    GetIP: { id: 'task' },
    ReleaseIP: { id: 'task' },
  }
  return Object.entries(requests).map(([method, request]) => {
    const { path, requestSerialize, responseDeserialize } = findGrpcMethodOrThrow(service, method)
    const send = (done: (error: Error | null) => void) =>
      client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, done)
    return [`Stellar's ${method}`, promisify(send)]
  })
}
