/** Samples the state of all hosts once a second, along with the CPU time used by the agents and by the test itself. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { StatusResponse } from '../../src/wire/proto/starling.ts'
import { monotonicNow } from '../lab/observer.ts'
import { repeatInBackground } from '../lab/poll.ts'
import {
  countOpenFileDescriptors,
  cpuTimeMs,
  readProcessMetric,
  residentBytes,
} from '../lab/processes.ts'
import type { ChaosCluster } from './chaos-cluster.ts'
import type { ChaosHost } from './chaos-host.ts'
import { addNftCounters, type NftCounters } from './counters.ts'
import { chaosAddressPool } from './pool.ts'

const sampleIntervalMs = 1_000
const port = 7871

type CounterName = 'leaked' | 'reported' | 'plaintext'

interface HostSample {
  readonly digest: string | undefined
  readonly cpuMs: number
}

export class ResourceUsageSampler {
  readonly #cluster: ChaosCluster
  /** Stops sampling. Rejects if any sample failed. */
  readonly stop: () => Promise<void>
  #runnerCpu = process.cpuUsage()
  readonly #lastCpuTimeMs = new Map<ChaosHost, number>()
  readonly #lastReportedState = new Map<ChaosHost, string>()
  /** When each agent last answered. */
  readonly #lastAnsweredAtMs = new Map<ChaosHost, number>()

  private constructor(cluster: ChaosCluster, counters: Readonly<Record<CounterName, NftCounters>>) {
    this.#cluster = cluster
    this.stop = repeatInBackground(
      () => sleep(sampleIntervalMs).then(() => this.#sample(counters)),
      0,
    )
  }

  static async start(cluster: ChaosCluster): Promise<ResourceUsageSampler> {
    const count = (hook: string, ...rules: readonly string[]): Promise<NftCounters> =>
      addNftCounters(
        cluster.daemonNamespace,
        { table: `bridge sampled_${hook}`, hook: `${hook} priority 0` },
        rules,
      )
    // Count the container packets that leak to the default gateway; there should be none. In this lab, the switch also
    // acts as the gateway.
    const leaked = await count('input', `ip daddr ${chaosAddressPool} counter`)
    const reported = await count(
      'forward',
      `tcp dport ${port} counter`,
      `tcp sport ${port} counter`,
    )
    const plaintext = await count(
      'prerouting',
      `ip saddr ${chaosAddressPool} counter`,
      `ip daddr ${chaosAddressPool} counter`,
    )
    const sampler = new ResourceUsageSampler(cluster, { leaked, reported, plaintext })
    // Without the state from before the first fault, an agent that ends at once would go unnoticed.
    await sampler.#sampleHosts()
    return sampler
  }

  async #sample({
    leaked,
    reported,
    plaintext,
  }: Readonly<Record<CounterName, NftCounters>>): Promise<void> {
    const cluster = this.#cluster
    const answers = await this.#sampleHosts()
    const used = process.cpuUsage(this.#runnerCpu)
    this.#runnerCpu = process.cpuUsage()
    cluster.report({
      type: 'sample',
      atMs: monotonicNow(),
      complete: cluster.hosts.filter(
        (host) => cluster.routeCountOf(host) >= cluster.hosts.length - 1,
      ).length,
      digests: new Set(answers.flatMap(({ digest }) => digest ?? [])).size,
      agentsCpuMs: answers.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
      runnerCpuMs: (used.user + used.system) / 1_000,
      leaked: await leaked.read(),
      reported: await reported.read(),
      plaintext: await plaintext.read(),
    })
  }

  async #sampleHosts(): Promise<HostSample[]> {
    const cluster = this.#cluster
    const pids = await cluster.agentPids()
    return Promise.all(
      cluster.hosts.map((host) => this.#sampleHost(host, pids.get(host.agentContainerName) ?? 0)),
    )
  }

  async #sampleHost(host: ChaosHost, pid: number): Promise<HostSample> {
    const status = await host.callApi('Status', {}, sampleIntervalMs).catch(() => undefined)
    if (status && pid !== 0) this.#reportNode(host, pid, status)
    const usedMs = readProcessMetric(pid, cpuTimeMs)
    const before = this.#lastCpuTimeMs.get(host) ?? usedMs
    this.#lastCpuTimeMs.set(host, usedMs)
    // If the CPU counter went down, the agent has restarted and the counter began again at zero.
    return { digest: status?.digest, cpuMs: usedMs >= before ? usedMs - before : usedMs }
  }

  #reportNode(host: ChaosHost, pid: number, status: StatusResponse): void {
    const atMs = monotonicNow()
    const sinceMs = this.#lastAnsweredAtMs.get(host) ?? atMs
    this.#lastAnsweredAtMs.set(host, atMs)
    const { node, incarnation } = status
    const claims = status.claims.map(({ prefix }) => prefix)
    const residentMb = Math.round(readProcessMetric(pid, residentBytes) / 1e6)
    const descriptors = readProcessMetric(pid, countOpenFileDescriptors)
    const reported = JSON.stringify([
      node,
      incarnation,
      claims,
      pid,
      residentMb >> 5,
      descriptors >> 6,
    ])
    if (this.#lastReportedState.get(host) === reported) return
    this.#lastReportedState.set(host, reported)
    this.#cluster.report({
      type: 'node',
      host: host.number,
      atMs,
      sinceMs,
      node,
      incarnation,
      claims,
      pid,
      residentMb,
      descriptors,
    })
  }
}
