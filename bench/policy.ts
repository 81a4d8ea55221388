/** Measures network policy: one host with many policies and remote Pods, and how fast hosts admit a new container. */

import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import { compileEchoProgram } from '../simulations/lab/container.ts'
import { FakeKubernetes } from '../simulations/lab/fake-kubernetes.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace, runInNamespace } from '../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { memoryMb, preciseCpuTimeMs, withDescendants } from '../simulations/lab/processes.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, program, startAgents, withCluster } from './cluster.ts'
import { type Place, throughput } from './throughput.ts'

interface Size {
  readonly policies: number
  readonly quick: boolean
}

const replicas = 100
const policiesPerPod = 10
export const namespace = 'local'
/** The last of the server's policies admits it. */
const admitted = policiesPerPod - 1

export const policy: Benchmark = async ({ quick, print, hosts = quick ? 2 : 16 }) => {
  const policies = quick ? 20 : 1_000
  print(`one agent with ${policies} policies and ${policies * replicas} remote Pods`)
  const alone = await withCluster(2, (cluster) => measureAlone(cluster, { policies, quick }))
  print(`${hosts} agents, each with a new container in its turn`)
  const spread = await withCluster(hosts, (cluster) => measureSpread(cluster, quick ? 1 : 2))
  if (!alone || !spread) return { figures: [], notes: [noObserver] }
  return {
    figures: [
      ...alone,
      figure(`ADD to admission on the last of ${hosts} hosts`, 'ms', spread, {
        goal: { p99Max: 1_000 },
      }),
    ],
    notes: [
      `each policy admits ${replicas} Pods, and each local Pod has ${policiesPerPod} policies; the API server is played`,
    ],
  }
}

export const selecting = (app: string) => ({ podSelector: { matchLabels: { app } } })

export const podOf = (name: string, app: string, { ip = '', nodeName = 'elsewhere' } = {}) => ({
  metadata: { name, namespace, uid: name, labels: { app, 'pod-template-hash': '5d8f7c9b64' } },
  spec: { nodeName, containers: [{ name: app, ports: [{ name: 'http', containerPort: 80 }] }] },
  status: { phase: 'Running', podIPs: ip ? [{ ip }] : [] },
})

/** Expects the Pod's network namespace, which is called like its host's, followed by a hyphen and `name`. */
export async function runPod(runtime: CniRuntime, name: string): Promise<Place> {
  const place = `${runtime.host.namespace}-${name}`
  const args = `IgnoreUnknown=1;K8S_POD_NAMESPACE=${namespace};K8S_POD_NAME=${name};K8S_POD_UID=${name}`
  const { ips } = await runtime.add({
    id: name,
    ifname: 'eth0',
    netns: `/run/netns/${place}`,
    args,
  })
  return { namespace: place, address: ips[0]?.address.replace(/\/.*/, '') ?? '' }
}

async function fill(api: FakeKubernetes, nodeName: string, policies: number): Promise<void> {
  const serverOf = (at: number) => `server${Math.floor(at / policiesPerPod)}`
  await api.put('namespaces', [{ metadata: { name: namespace } }])
  for (let at = 0; at < policies; at += 1) {
    const ingress = [{ from: [selecting(`app${at}`)] }]
    const spec = { ...selecting(serverOf(at)), ingress }
    await api.put('networkpolicies', [{ metadata: { name: `policy${at}`, namespace }, spec }])
    const remote = Array.from({ length: replicas }, (_, replica) =>
      podOf(`app${at}-5d8f7c9b64-${replica}`, `app${at}`, {
        ip: `10.${100 + (at >> 8)}.${at & 255}.${replica + 2}`,
      }),
    )
    await api.put('pods', [...remote, podOf(serverOf(at), serverOf(at), { nodeName })])
  }
  await api.put('pods', [
    podOf('first', 'app0', { nodeName }),
    podOf('last', `app${admitted}`, { nodeName }),
  ])
}

async function measureAlone({ hosts }: Cluster, { policies, quick }: Size): Promise<Figure[]> {
  const [host, remote] = hosts as [LabHost, LabHost]
  await using api = await FakeKubernetes.start(host, {
    pool: '172.16.0.0/12',
    prefixLength: '22',
  })
  await fill(api, host.name, policies)
  const start = async (isolate: string): Promise<void> => {
    await host.stopAgent()
    await api.startAgent(['--isolate', isolate], program)
    await until(
      'the agent serves',
      () =>
        host.callApi('Status').then(
          ({ subnets }) => subnets.length > 0,
          () => false,
        ),
      60_000,
    )
  }
  await start('off')
  const runtime = new CniRuntime(host)
  await runtime.install()
  const run = async (name: string) => {
    await addNamespace(`${host.namespace}-${name}`)
    return runPod(runtime, name)
  }
  const first = await run('first')
  const last = await run('last')
  const server = await run('server0')
  for (let at = 1; at < policies / policiesPerPod; at += 1) await run(`server${at}`)
  const idle = async (isolate: string) => {
    await start(isolate)
    await pause(quick ? 2_000 : 45_000)
    return idleCost(host, quick ? 1_000 : 30_000)
  }
  const off = await idle('off')
  const on = await idle('policies')
  const changes = await measureChanges(api, { host, remote, server }, quick ? 2 : 40)
  const rates = await measureRates(host, { first, last }, server, quick)
  return [
    ...(['first', 'last'] as const).map((which) =>
      figure(`megabytes, admitted by the ${which} policy`, '/s', rates[which], {
        against: { what: 'conntrack alone', samples: rates.bare },
        goal: { ratioMin: 0.95 },
      }),
    ),
    figure('changed Pod to first answer', 'ms', changes, { goal: { p99Max: 100 } }),
    figure('idle CPU', '%', [on.percent], {
      against: { what: 'off', samples: [off.percent] },
      goal: { medianMax: 1 },
    }),
    figure('more memory in the agent', 'MB', [on.agentMb - off.agentMb], {
      goal: { medianMax: 60 },
    }),
    figure('more memory, with its monitors', 'MB', [on.megabytes - off.megabytes], {
      goal: { medianMax: 60 },
    }),
  ]
}

/** Includes the programs that the agent keeps running. */
async function idleCost({ agentPid = 0 }: LabHost, forMs: number) {
  const pids = withDescendants(agentPid)
  const sum = (read: (pid: number) => number) => pids.reduce((total, pid) => total + read(pid), 0)
  const before = sum(preciseCpuTimeMs)
  await pause(forMs)
  return {
    percent: (100 * (sum(preciseCpuTimeMs) - before)) / forMs,
    agentMb: memoryMb(agentPid).rss,
    megabytes: sum((pid) => memoryMb(pid).rss),
  }
}

/** Another host plays a remote Pod that calls the server every millisecond, while its label changes. */
async function measureChanges(
  api: FakeKubernetes,
  { host, remote, server }: { host: LabHost; remote: LabHost; server: Place },
  rounds: number,
): Promise<number[]> {
  await remote.ip(`route add ${server.address} via ${host.address}`)
  let answeredAt: number[] = []
  const programs = [
    await LineBasedProcess.startInNamespace(server.namespace, [
      compileEchoProgram(),
      'serve',
      '0',
      '0',
      '0',
    ]),
    await LineBasedProcess.startInNamespace(
      remote.namespace,
      [compileEchoProgram(), 'ping', server.address, '1', '1000000'],
      ([what]) => {
        if (what === 'answer') answeredAt.push(monotonicNow())
      },
    ),
  ]
  const label = (app: string) => api.put('pods', [podOf('caller', app, { ip: remote.address })])
  const taken: number[] = []
  for (let round = 0; round < rounds; round += 1) {
    await label('stranger')
    await pause(500)
    answeredAt = []
    await pause(50)
    if (answeredAt.length > 0) throw new Error('the server answers a Pod that no policy admits')
    const changedAt = monotonicNow()
    await label(`app${admitted}`)
    taken.push((await until('the server answers', () => answeredAt[0])) - changedAt)
    await pause(300)
  }
  await Promise.all(programs.map((each) => each.stop()))
  return taken
}

/** The rules stay without the agent, which would undo their being switched off. */
export async function measureRates<Way extends string>(
  host: LabHost,
  clients: Record<Way, Place>,
  server: Place,
  quick: boolean,
): Promise<Record<Way | 'bare', number[]>> {
  await host.stopAgent()
  const nft = (script: string) => runInNamespace(host.namespace, 'nft', script)
  await nft(
    'table inet t { chain c { type filter hook forward priority 0; ct state new accept; }; }',
  )
  const tables = (await nft('list tables')).match(/^table \S+ starling.*/gm) ?? []
  const named = Object.entries<Place>(clients)
  const ways = [...named, ['bare', named[0]?.[1] ?? server] as const]
  const rates = Object.fromEntries(ways.map(([way]) => [way, [] as number[]]))
  for (let round = 0; round < (quick ? 1 : 41); round += 1) {
    for (const [way, client] of round % 2 ? ways : ways.toReversed()) {
      const flags = way === 'bare' ? '{ flags dormant; }' : ''
      await nft(tables.map((table) => `add ${table} ${flags}`).join('; '))
      rates[way]?.push(await throughput(client, server, quick ? 10 : 800))
    }
  }
  return rates as Record<Way | 'bare', number[]>
}

/** Each host has a container of one project already, so each must add the new one to its set. */
async function measureSpread(cluster: Cluster, rounds: number): Promise<number[]> {
  await startAgents(cluster, program, ['--isolate', 'projects'])
  const runtimes = cluster.hosts.map((host) => new CniRuntime(host))
  let count = 0
  const add = async (runtime: CniRuntime): Promise<number> => {
    count += 1
    const place = `${runtime.host.namespace}-job${count}`
    await addNamespace(place)
    const startedAt = monotonicNow()
    const args = 'IgnoreUnknown=1;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=web'
    await runtime.add({ id: `job${count}`, ifname: 'eth0', netns: `/run/netns/${place}`, args })
    return startedAt
  }
  const times: number[] = []
  const monitor = ['sh', '-c', 'nft monitor new elements & echo ready; cat; kill $!']
  const monitors: LineBasedProcess[] = []
  for (const runtime of runtimes) {
    await runtime.install()
    await add(runtime)
    const received = (words: readonly string[]) =>
      void (words[4]?.startsWith('group_') && times.push(monotonicNow()))
    monitors.push(
      await LineBasedProcess.startInNamespace(runtime.host.namespace, monitor, received),
    )
  }
  await pause(5_000)
  const taken: number[] = []
  for (const runtime of Array.from({ length: rounds }, () => runtimes).flat()) {
    times.length = 0
    const startedAt = await add(runtime)
    await until('all hosts admit it', () => times.length === monitors.length)
    taken.push(Math.max(...times) - startedAt)
    await pause(500)
  }
  await Promise.all(monitors.map((each) => each.stop()))
  return taken
}
