/** Verifies a Kubernetes cluster by querying its agents and by connecting to a web server on each node. */

import assert from 'node:assert/strict'
import { until } from '../../../../simulations/lab/poll.ts'
import type { StatusResponse } from '../../../../src/wire/proto/starling.ts'
import { webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { assertNoPingLost } from '../../../runtimes/pings.ts'
import type { KubernetesCluster, KubernetesWorker } from './kubernetes-cluster.ts'

const hostPort = 8080
const webAppNameOf = ({ machine }: KubernetesWorker): string => `web-${machine.host.name}`
const nodePortOf = ({ machine }: KubernetesWorker): number =>
  30_000 + Number(machine.host.name.slice(1))

/**
 * Waits until a node's status satisfies `matches`. It runs `starling status` on the node, so it works without the API
 * server.
 */
export async function waitForStatus(
  { name, machine }: KubernetesWorker,
  matches: (status: StatusResponse) => boolean,
): Promise<StatusResponse> {
  await machine.installStarling()
  let last = ''
  const ask = async () => {
    last = (await machine.tryScript('starling status --json')).stdout
    const status = JSON.parse(last) as StatusResponse
    return !('error' in status) && matches(status) && status
  }
  return until(() => `${name}: ${matches}\n${last}`, ask, 240_000, {
    pauseMs: 1_000,
    pauseMsMax: 2_000,
  })
}

/** Waits until each agent knows exactly the running nodes, and has no problem. */
export async function waitUntilAllHealthy({
  workers,
}: KubernetesCluster): Promise<StatusResponse[]> {
  const isHealthy = ({ convergence, problems, nodes }: StatusResponse) =>
    convergence.converged && problems.length === 0 && nodes === workers.length
  const all: StatusResponse[] = []
  for (const worker of workers) all.push(await waitForStatus(worker, isHealthy))
  return all
}

/** Deploys a web server Pod on each node, with a hostPort and its own Service. The nodes must be schedulable. */
export async function deployWebServers(cluster: KubernetesCluster): Promise<void> {
  const items = cluster.workers.flatMap((worker) => {
    const labels = { app: webAppNameOf(worker) }
    const metadata = { name: labels.app, labels }
    const containers = [{ name: 'web', image: webImage, ports: [{ containerPort: 80, hostPort }] }]
    const nodeSelector = { 'kubernetes.io/hostname': worker.machine.host.name }
    const template = {
      metadata: { labels },
      spec: { hostname: labels.app, nodeSelector, containers },
    }
    const ports = [{ port: 80, nodePort: nodePortOf(worker) }]
    return [
      {
        apiVersion: 'apps/v1',
        kind: 'Deployment',
        metadata,
        spec: { selector: { matchLabels: labels }, template },
      },
      {
        apiVersion: 'v1',
        kind: 'Service',
        metadata,
        spec: { type: 'NodePort', selector: labels, ports },
      },
    ]
  })
  await cluster.controlPlane.write(
    '/srv/web.json',
    JSON.stringify({ apiVersion: 'v1', kind: 'List', items }),
  )
  await cluster.kubectl('apply -f web.json')
  for (const worker of cluster.workers)
    await cluster.kubectl(`rollout status deployment/${webAppNameOf(worker)}`)
  for (const worker of cluster.workers) {
    const [address] = await podAddresses(cluster, worker)
    const rules = `{ iptables-save; nft list ruleset; } | grep -cF ${address}:80`
    for (const { machine } of cluster.workers) await eventually(machine, rules)
  }
}

export const runInPod = (
  cluster: KubernetesCluster,
  worker: KubernetesWorker,
  script: string,
): Promise<string> =>
  cluster.kubectl(`exec deployment/${webAppNameOf(worker)} -- sh -c '${script}'`)

export async function podAddresses(
  cluster: KubernetesCluster,
  worker: KubernetesWorker,
): Promise<string[]> {
  const [pod] = await cluster.pods(`-l app=${webAppNameOf(worker)}`)
  return pod?.status?.podIPs?.map(({ ip = '' }) => ip) ?? assert.fail(`no Pod on ${worker.name}`)
}

interface Target {
  readonly kind: 'Pod' | 'ClusterIP' | 'NodePort' | 'hostPort'
  readonly endpoint: string
  readonly worker: KubernetesWorker
}

/**
 * Asserts that every target is reachable at the first attempt from every Pod, every node and an outside client. Each
 * check fetches the web server's name and a 1 MiB file. Returns the number of checks.
 */
export async function assertAllReachable(cluster: KubernetesCluster): Promise<number> {
  const targets = await targetsOf(cluster)
  const faults: string[] = []
  let count = 0
  const fetchAll = async (
    from: string,
    sh: (script: string) => Promise<string>,
    wanted = targets,
  ) => {
    const get = 'busybox timeout 20 busybox wget -qO-'
    const fetch = ({ endpoint }: Target) =>
      `echo ${endpoint} $(${get} ${endpoint}/big | wc -c) $(${get} ${endpoint}/cgi-bin/who)`
    const lines = (await sh(wanted.map(fetch).join('\n'))).split('\n')
    return wanted.map((target, at) => {
      const [, size, pod, source] = lines[at]?.split(' ') ?? []
      if (pod !== webAppNameOf(target.worker) || Number(size) !== 2 ** 20)
        faults.push(`${from} to ${target.kind} ${lines[at]}`)
      count += 1
      return { ...target, source }
    })
  }
  const isPublished = ({ kind }: Target) => kind === 'NodePort' || kind === 'hostPort'
  await fetchAll(
    'outside',
    (script) => cluster.controlPlane.sh(script),
    targets.filter(isPublished),
  )
  for (const worker of cluster.workers) {
    await fetchAll(worker.name, (script) => worker.machine.sh(script))
    const [own] = await podAddresses(cluster, worker)
    for (const answer of await fetchAll(webAppNameOf(worker), (script) =>
      runInPod(cluster, worker, script),
    )) {
      if (isPublished(answer) || answer.worker === worker || answer.source === own) continue
      faults.push(
        `${webAppNameOf(worker)} arrives at ${answer.kind} ${answer.endpoint} as ${answer.source}`,
      )
    }
  }
  assert.deepEqual(faults, [])
  return count
}

async function targetsOf(cluster: KubernetesCluster): Promise<Target[]> {
  const targets: Target[] = []
  for (const worker of cluster.workers) {
    const add = (kind: Target['kind'], endpoint = '') => targets.push({ kind, endpoint, worker })
    add('Pod', (await podAddresses(cluster, worker))[0])
    add(
      'ClusterIP',
      await cluster.kubectl(`get service ${webAppNameOf(worker)} -o jsonpath={.spec.clusterIP}`),
    )
    add('hostPort', `${worker.address}:${hostPort}`)
    for (const { address } of cluster.workers) add('NodePort', `${address}:${nodePortOf(worker)}`)
  }
  return targets
}

/** Asserts that no packet is lost during `action`, while the first node's Pod pings all others 50 times a second. */
export async function assertNoPacketLoss(
  cluster: KubernetesCluster,
  action: () => Promise<unknown>,
): Promise<void> {
  const [first, ...others] = cluster.workers
  assert.ok(first && others.length > 0)
  const addresses = (await Promise.all(others.map((each) => podAddresses(cluster, each)))).flat()
  await assertNoPingLost((script) => runInPod(cluster, first, script), addresses, action)
}
