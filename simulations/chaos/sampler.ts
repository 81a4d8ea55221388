/** Samples the state of all hosts once a second, along with the CPU time used by the agents and by the test itself. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { StatusResponse } from '../../src/wire/proto/starling.ts'
import { monotonicNow } from '../lab/observer.ts'
import { repeatInBackground } from '../lab/poll.ts'
import {
  cpuTimeMs,
  descriptorCount,
  measureProcessOrZero,
  residentBytes,
} from '../lab/processes.ts'
import type { ChaosHost } from './chaos-host.ts'
import { addNftCounters, type NftCounters } from './counters.ts'
import { chaosAddressPool } from './pool.ts'
import type { ChaosCluster } from './site.ts'

const everyMs = 1_000
const port = 7871

type Counted = 'leaked' | 'reported' | 'plaintext'

export class ResourceUsageSampler {
  readonly #site: ChaosCluster
  /** Stops sampling. Rejects if any sample failed. */
  readonly stop: () => Promise<void>
  #runnerCpu = process.cpuUsage()
  readonly #cpu = new Map<ChaosHost, number>()
  readonly #reported = new Map<ChaosHost, string>()
  /** When each agent last answered. */
  readonly #receivedAtMs = new Map<ChaosHost, number>()

  private constructor(site: ChaosCluster, counters: Readonly<Record<Counted, NftCounters>>) {
    this.#site = site
    this.stop = repeatInBackground(() => sleep(everyMs).then(() => this.#sample(counters)), 0)
  }

  static async start(site: ChaosCluster): Promise<ResourceUsageSampler> {
    const count = (hook: string, ...rules: readonly string[]): Promise<NftCounters> =>
      addNftCounters(
        site.daemonNamespace,
        { table: `bridge sampled_${hook}`, hook: `${hook} priority 0` },
        rules,
      )
    // Count packets for container addresses that leak to the default gateway; there should be none. The switch is that
    // gateway, and its input hook sees only packets sent to the switch itself.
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
    return new ResourceUsageSampler(site, { leaked, reported, plaintext })
  }

  async #sample({
    leaked,
    reported,
    plaintext,
  }: Readonly<Record<Counted, NftCounters>>): Promise<void> {
    const site = this.#site
    const pids = await site.agentPids()
    const answers = await Promise.all(
      site.hosts.map((host) => this.#check(host, pids.get(host.agent) ?? 0)),
    )
    const used = process.cpuUsage(this.#runnerCpu)
    this.#runnerCpu = process.cpuUsage()
    site.report({
      type: 'sample',
      atMs: monotonicNow(),
      complete: site.hosts.filter((host) => site.routesOf(host) >= site.hosts.length - 1).length,
      digests: new Set(answers.flatMap(({ digest }) => digest ?? [])).size,
      agentsCpuMs: answers.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
      runnerCpuMs: (used.user + used.system) / 1_000,
      leaked: await leaked.read(),
      reported: await reported.read(),
      plaintext: await plaintext.read(),
    })
  }

  async #check(
    host: ChaosHost,
    pid: number,
  ): Promise<{ digest: string | undefined; cpuMs: number }> {
    const status = await host.ask('Status', {}, everyMs).catch(() => undefined)
    if (status && pid !== 0) this.#reportNode(host, pid, status)
    const usedMs = measureProcessOrZero(pid, cpuTimeMs)
    const before = this.#cpu.get(host) ?? usedMs
    this.#cpu.set(host, usedMs)
    // If the CPU counter went down, the agent has restarted and the counter began again at zero.
    return { digest: status?.digest, cpuMs: usedMs >= before ? usedMs - before : usedMs }
  }

  #reportNode(host: ChaosHost, pid: number, status: StatusResponse): void {
    const atMs = monotonicNow()
    const sinceMs = this.#receivedAtMs.get(host) ?? atMs
    this.#receivedAtMs.set(host, atMs)
    const { node, incarnation } = status
    const claims = status.claims.map(({ prefix }) => prefix)
    const residentMb = Math.round(measureProcessOrZero(pid, residentBytes) / 1e6)
    const descriptors = measureProcessOrZero(pid, descriptorCount)
    const reported = JSON.stringify([
      node,
      incarnation,
      claims,
      pid,
      residentMb >> 5,
      descriptors >> 6,
    ])
    if (this.#reported.get(host) === reported) return
    this.#reported.set(host, reported)
    this.#site.report({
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
