/**
 * A running lab cluster for failure scenarios. It checks that the hosts converge, and has two containers that exchange
 * traffic.
 */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { checkClusterInvariants, expectedRouteLines, formatIpRouteEntry } from './checkers.ts'
import type { Container } from './container.ts'
import type { LabHost } from './host.ts'
import { ip } from './iproute.ts'
import type { LastSeenStateOfDownHosts, ObservedHost } from './observed.ts'
import { until } from './poll.ts'
import { RouteMonitor } from './route-monitor.ts'
import type { LabConsole } from './screen.ts'
import type { Lab } from './topology.ts'

/** Hosts that are expected to be absent, and are left out of the checks. */
export interface HostsExcludedFromChecks {
  readonly hostsDown?: readonly LabHost[]
  readonly agentsDown?: readonly LabHost[]
}

/** The time limit for convergence. The slowest case is an eviction, which gives the evicted node a minute to object. */
const convergeTimeoutMs = 120_000
/** The interval between echo requests. */
const echoIntervalMs = 20

export class ScenarioCluster {
  readonly hosts: readonly LabHost[]
  readonly screen: LabConsole | undefined
  readonly #agentFlags: readonly string[]
  readonly #lastObserved = new Map<LabHost, ObservedHost>()
  #containers: readonly [Container, Container] | undefined

  private constructor(
    hosts: readonly LabHost[],
    agentFlags: readonly string[],
    screen: LabConsole | undefined,
  ) {
    this.hosts = hosts
    this.#agentFlags = agentFlags
    this.screen = screen
  }

  /**
   * Starts `count` hosts, at least four, and waits until they have settled. The first one is the seed of all others.
   */
  static async create(lab: Lab, count: number, screen?: LabConsole): Promise<ScenarioCluster> {
    const hosts: LabHost[] = []
    for (let index = 0; index < count; index += 1) hosts.push(await lab.addHost())
    const options = ['--seed', hosts[0]?.address ?? '', '--displaced-after', '1s']
    const cluster = new ScenarioCluster(hosts, [...options, '--tenure-ms', '1s'], screen)
    for (const host of hosts) await cluster.start(host)
    await cluster.settle('start')
    cluster.#containers = [await cluster.#addContainer(0), await cluster.#addContainer(1)]
    return cluster
  }

  /** The seed host. Scenarios never inject failures into it or its network. */
  get seed(): LabHost {
    return this.#hostAt(0)
  }

  /**
   * The host into which failures are injected. The first two hosts are never chosen, because they carry the test
   * traffic.
   */
  get victim(): LabHost {
    return this.#hostAt(this.hosts.length - 1)
  }

  hostsExcept(...hosts: readonly LabHost[]): LabHost[] {
    return this.hosts.filter((host) => !hosts.includes(host))
  }

  async start(host: LabHost): Promise<void> {
    await host.startAgent(this.#agentFlags)
  }

  /** Gives the host another address on its LAN. */
  async changeAddress(host: LabHost, address: string): Promise<void> {
    const seen = this.#lastObservationOf(host)
    const change = (verb: string, which: string) =>
      ip(`-n ${host.namespace} addr ${verb} ${which}/16 dev eth0`)
    await change('add', address)
    await change('del', seen.address)
    // Add the new address again, in case it was deleted along with the old one. When the kernel deletes a primary
    // address, it may also delete the other addresses in the same subnet.
    await change('add', address).catch(() => undefined)
    this.#lastObserved.set(host, { ...seen, address })
  }

  /** Restarts the host with the same name and address but without its stored state. */
  async reinstall(host: LabHost): Promise<void> {
    await host.stopAgent('SIGKILL')
    await rm(join(host.directory, 'state'), { recursive: true })
    this.#lastObserved.delete(host)
    await this.start(host)
  }

  /** Waits until all checks pass on the hosts that are not in `excluded`. Rejects on timeout. */
  async settle(what: string, excluded: HostsExcludedFromChecks = {}): Promise<void> {
    const from = performance.now()
    const hosts = this.hostsExcept(...(excluded.hostsDown ?? []), ...(excluded.agentsDown ?? []))
    const absent = {
      hostsDown: (excluded.hostsDown ?? []).map((host) => this.#lastObservationOf(host)),
      agentsDown: (excluded.agentsDown ?? []).map((host) => this.#lastObservationOf(host)),
    }
    let convergedAfterMs: number | undefined
    let failures: readonly string[] = []
    const isSettled = async (): Promise<boolean> => {
      // Check the hosts' kernel routes first, because that is cheaper than querying their agents.
      failures = await this.#missingRoutes(hosts, absent)
      if (failures.length > 0) return false
      convergedAfterMs ??= performance.now() - from
      failures = await this.#check(hosts, absent)
      return failures.length === 0
    }
    const failure = () =>
      [`${what}:`, ...failures, ...hosts.map((host) => host.logTail())].join('\n')
    await until(failure, isSettled, convergeTimeoutMs)
    const seconds = ((convergedAfterMs ?? 0) / 1_000).toFixed(1)
    this.screen?.success(`${what}: all ${hosts.length} kernels right within ${seconds} s`)
  }

  /** Waits until both parts of a split network have settled separately. */
  async settlePartitions(what: string, parts: readonly [LabHost[], LabHost[]]): Promise<void> {
    const [one, other] = parts
    await this.settle(`${what}, one side`, { hostsDown: other })
    await this.settle(`${what}, the other side`, { hostsDown: one })
  }

  /** Runs the callback, and checks that the test traffic between two unaffected hosts loses no packets. */
  async expectNoPacketLoss(action: () => Promise<void>): Promise<void> {
    const [here, there] = this.#containers ?? []
    if (!here || !there) throw new Error('the stage is not set')
    const stop = await here.startPinging(there, echoIntervalMs)
    await action()
    const { sent, received } = await stop()
    if (sent === 0 || received < sent) {
      throw new Error(`${received} of ${sent} echoes arrived`)
    }
    this.screen?.success(`${received} of ${sent} echoes between unaffected hosts arrived`)
  }

  /** Runs the callback, and checks that no host's routes change meanwhile. */
  async expectNoRouteChanges(action: () => Promise<void>): Promise<void> {
    const monitors = await Promise.all(this.hosts.map((host) => RouteMonitor.start(host.namespace)))
    await action()
    const changes = (await Promise.all(monitors.map((monitor) => monitor.stop()))).flat()
    if (changes.length > 0) throw new Error(`routes changed: ${changes.join('; ')}`)
    this.screen?.success(`ip monitor route: no change on ${monitors.length} hosts`)
  }

  /** Repeats a command until its output matches. */
  async waitForOutput(host: LabHost, args: readonly string[], pattern: RegExp): Promise<void> {
    let shown = ''
    const find = async (): Promise<string | undefined> => {
      shown = (await host.cli(...args)).stdout
      return shown.split('\n').find((line) => pattern.test(line))
    }
    const what = () => `starling ${args.join(' ')} on ${host.name} shows ${pattern}:\n${shown}`
    const found = await until(what, find, convergeTimeoutMs, { pauseMsMax: 1_000 })
    this.screen?.event(host.name, found.trim())
  }

  /** Returns the container subnet that the host reported when the cluster was last seen to converge. */
  subnetOf(host: LabHost): string {
    return this.#lastObservationOf(host).status.claims[0]?.prefix ?? ''
  }

  #hostAt(index: number): LabHost {
    const host = this.hosts[index]
    if (!host) throw new Error('a stage has four hosts at the least')
    return host
  }

  #lastObservationOf(host: LabHost): ObservedHost {
    const seen = this.#lastObserved.get(host)
    if (!seen) throw new Error(`${host.name} was not seen yet`)
    return seen
  }

  async #addContainer(index: number): Promise<Container> {
    const host = this.#hostAt(index)
    const [network = '', length = ''] = this.subnetOf(host).split('/')
    const base = network.slice(0, network.lastIndexOf('.'))
    return host.addContainer(`${base}.77/${length}`, `${base}.1`)
  }

  async #missingRoutes(
    hosts: readonly LabHost[],
    absent: LastSeenStateOfDownHosts,
  ): Promise<string[]> {
    const last = hosts.flatMap((host) => this.#lastObserved.get(host) ?? [])
    if (last.length < hosts.length) return []
    const kernels = await Promise.all(hosts.map((host) => host.routes()))
    return last.flatMap((host, index) => {
      const found = new Set(kernels[index]?.map(formatIpRouteEntry))
      return expectedRouteLines(host, last, absent).flatMap((route) =>
        found.has(route) ? [] : `${host.name}: the kernel lacks ${route}`,
      )
    })
  }

  /**
   * Runs all checks and returns the failures. Saves the observed state only if all pass, because claims may still
   * change until then.
   */
  async #check(
    hosts: readonly LabHost[],
    absent: LastSeenStateOfDownHosts,
  ): Promise<readonly string[]> {
    const { observed, wrong } = await checkClusterInvariants(hosts, absent)
    if (wrong.length > 0) return wrong
    for (const [index, host] of hosts.entries()) {
      const seen = observed[index]
      if (seen) this.#lastObserved.set(host, seen)
    }
    return []
  }
}
