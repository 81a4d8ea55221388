/** Measures two nodes with Pods: a new Pod's first connection, and a policy with thousands of networks. */

import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import { ConnectivityTester } from '../simulations/lab/connectivity-tester.ts'
import {
  FakeKubernetes,
  type KubernetesApiObject,
  type KubernetesResourcePlural,
} from '../simulations/lab/fake-kubernetes.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, program, withCluster } from './cluster.ts'
import { measureRates, namespace, podOf, runPod, selecting } from './policy.ts'

const networks = 5_000
const ports = 20
const sharing = 30
const knockMs = 10

export const pods: Benchmark = async ({ quick, print }) => {
  print(`two agents, and a policy with ${networks} networks and ${ports} ports`)
  const figures = await withCluster(2, (cluster) => measure(cluster, quick))
  return figures
    ? { figures, notes: ["the API server is played, and never learns a Pod's address"] }
    : { figures: [], notes: [noObserver] }
}

async function measure({ hosts }: Cluster, quick: boolean): Promise<Figure[]> {
  const [near, far] = hosts as [LabHost, LabHost]
  const settings = { pool: '172.16.0.0/12', prefixLength: '22', isolate: 'policies' }
  await using first = await FakeKubernetes.start(near, settings)
  await using second = await FakeKubernetes.start(far, settings)
  const put = <T extends KubernetesApiObject>(
    plural: KubernetesResourcePlural,
    objects: readonly T[],
  ) => Promise.all([first, second].map((api) => api.put(plural, objects)))
  const admit = (rule: object) =>
    put('networkpolicies', [
      {
        metadata: { name: 'server', namespace },
        spec: { ...selecting('server'), ingress: [rule] },
      },
    ])
  await put(
    'nodes',
    hosts.map(({ name, address }) => ({
      metadata: { name },
      status: { addresses: [{ type: 'InternalIP', address }] },
    })),
  )
  // It comes first, so that the large policy costs its caller nothing.
  const small = { ...selecting('server'), ingress: [{ from: [selecting('friend')] }] }
  await put('networkpolicies', [{ metadata: { name: 'a-small', namespace }, spec: small }])
  await admit({ from: [selecting('client')] })
  for (const api of [first, second]) await api.startAgent(['--seed', near.address], program)
  for (const host of hosts) await host.waitForNote('bridge-configured')
  for (const host of hosts)
    await until('it converges', async () => (await host.callApi('Status')).convergence.converged)
  const here = new CniRuntime(near)
  const there = new CniRuntime(far)
  for (const runtime of [here, there]) await runtime.install()
  /** `prepare` runs in the Pod's namespace before its ADD. */
  const start = async <T>(
    runtime: CniRuntime,
    name: string,
    prepare?: (namespace: string) => Promise<T>,
  ) => {
    await put('pods', [podOf(name, name.replace(/\d+$/, ''), { nodeName: runtime.host.name })])
    const place = `${runtime.host.namespace}-${name}`
    await addNamespace(place)
    const prepared = await prepare?.(place)
    const addedAt = monotonicNow()
    const pod = await runPod(runtime, name)
    return { ...pod, prepared, addMs: monotonicNow() - addedAt }
  }
  const server = await start(here, 'server0', (place) => ConnectivityTester.start(place, [80]))
  for (let at = 1; at < (quick ? 2 : sharing); at += 1) await start(here, `server${at}`)

  const adds: number[] = []
  const connections: number[] = []
  const loads: number[] = []
  for (let at = 0; at < (quick ? 1 : 30); at += 1) {
    const { prepared: tester, addMs } = await start(there, `client${at}`, (place) =>
      ConnectivityTester.start(place, []),
    )
    const from = monotonicNow()
    await tester?.testConnections([
      { to: server.address, port: 80, protocol: 'tcp', isExpected: true },
    ])
    connections.push(monotonicNow() - from)
    adds.push(addMs)
    await tester?.stop()
  }

  const client = await start(here, 'stranger', (place) => ConnectivityTester.start(place, []))
  const knocking = setInterval(
    () =>
      client.prepared?.testConnections([
        { to: server.address, port: 80, protocol: 'udp', isExpected: false },
      ]),
    knockMs,
  )
  const cidrs = Array.from({ length: networks - 1 }, (_, at) => `11.${at >> 8}.${at & 255}.0/25`)
  const numbered = Array.from({ length: ports - 1 }, (_, at) => ({ port: 9_000 - 2 * at }))
  const received = server.prepared?.incomingSources ?? []
  for (let round = 0; round < (quick ? 1 : 30); round += 1) {
    await admit({ from: [selecting('client')] })
    await until('the server is closed', async () => {
      received.length = 0
      await pause(200)
      return received.length === 0
    })
    const from = monotonicNow()
    await admit({
      from: [...cidrs, `${client.address}/32`].map((cidr) => ({ ipBlock: { cidr } })),
      ports: [...numbered, { port: 80, protocol: 'UDP' }],
    })
    await until('the server is open', () => received.length > 0, 60_000, {
      pauseMs: 2,
      pauseMsMax: 2,
    })
    loads.push(monotonicNow() - from)
  }
  clearInterval(knocking)
  await Promise.all([client, server].map(({ prepared }) => prepared?.stop()))
  const friend = await start(here, 'friend')
  const rates = await measureRates(near, { client, friend }, server, quick)
  return [
    figure("a new Pod's first connection to another node", 'ms', connections, {
      goal: { p99Max: 300 },
    }),
    figure('its ADD', 'ms', adds),
    figure('the large policy to its first admitted packet', 'ms', loads, {
      goal: { p99Max: 2_000 },
    }),
    ...Object.entries({ 'a small one': rates.friend, 'conntrack alone': rates.bare }).map(
      ([what, samples]) =>
        figure('megabytes, admitted by the large policy', '/s', rates.client, {
          against: { what, samples },
          goal: { ratioMin: 0.9 },
        }),
    ),
  ]
}
