/**
 * A running lab cluster for failure scenarios. It checks that the hosts converge, and has two containers that exchange
 * traffic.
 */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { checkClusterInvariants, expectedRoutes, formatIpRouteEntry } from './checkers.ts'
import type { Container } from './container.ts'
import type { LabHost } from './host.ts'
import { ip } from './iproute.ts'
import type { AbsentHosts, ObservedHost } from './observed.ts'
import { until } from './poll.ts'
import { RouteMonitor } from './route-monitor.ts'
import type { LabConsole } from './screen.ts'
import type { Lab } from './topology.ts'

/** Hosts that are expected to be absent, and are left out of the checks. */
export interface HostsExcludedFromChecks {
  readonly gone?: readonly LabHost[]
  readonly silent?: readonly LabHost[]
}

/** The time limit for convergence. The slowest case is an eviction, which gives the evicted node a minute to object. */
const settledWithinMs = 120_000
/** The interval between echo requests. */
const intervalMs = 20

export class ScenarioCluster {
  readonly hosts: readonly LabHost[]
  readonly screen: LabConsole | undefined
  readonly #options: readonly string[]
  readonly #seen = new Map<LabHost, ObservedHost>()
  #containers: readonly [Container, Container] | undefined

  private constructor(
    hosts: readonly LabHost[],
    options: readonly string[],
    screen: LabConsole | undefined,
  ) {
    this.hosts = hosts
    this.#options = options
    this.screen = screen
  }

  /**
   * Starts `count` hosts, at least four, and waits until they have settled. The first one is the seed of all others.
   */
  static async set(lab: Lab, count: number, screen?: LabConsole): Promise<ScenarioCluster> {
    const hosts: LabHost[] = []
    for (let index = 0; index < count; index += 1) hosts.push(await lab.addHost())
    const options = ['--seed', hosts[0]?.address ?? '', '--displaced-after', '1s']
    const stage = new ScenarioCluster(hosts, [...options, '--tenure-ms', '1s'], screen)
    for (const host of hosts) await stage.start(host)
    await stage.settle('start')
    stage.#containers = [await stage.#container(0), await stage.#container(1)]
    return stage
  }

  /** The seed host. Scenarios never inject failures into it or its network. */
  get seed(): LabHost {
    return this.#at(0)
  }

  /**
   * The host into which failures are injected. The first two hosts are never chosen, because they carry the test
   * traffic.
   */
  get victim(): LabHost {
    return this.#at(this.hosts.length - 1)
  }

  except(...hosts: readonly LabHost[]): LabHost[] {
    return this.hosts.filter((host) => !hosts.includes(host))
  }

  async start(host: LabHost): Promise<void> {
    await host.startAgent(this.#options)
  }

  /** Gives the host another address on its LAN. */
  async readdress(host: LabHost, address: string): Promise<void> {
    const seen = this.#last(host)
    const change = (verb: string, which: string) =>
      ip(`-n ${host.namespace} addr ${verb} ${which}/16 dev eth0`)
    await change('add', address)
    await change('del', seen.address)
    // Add the new address again, in case it was deleted along with the old one. When the kernel deletes a primary
    // address, it may also delete the other addresses in the same subnet.
    await change('add', address).catch(() => undefined)
    this.#seen.set(host, { ...seen, address })
  }

  /** Restarts the host with the same name and address but without its stored state. */
  async recreate(host: LabHost): Promise<void> {
    await host.stopAgent('SIGKILL')
    await rm(join(host.directory, 'state'), { recursive: true })
    this.#seen.delete(host)
    await this.start(host)
  }

  /** Waits until all checks pass on the hosts that are not in `away`. Rejects on timeout. */
  async settle(what: string, away: HostsExcludedFromChecks = {}): Promise<void> {
    const from = performance.now()
    const hosts = this.except(...(away.gone ?? []), ...(away.silent ?? []))
    const absent = {
      gone: (away.gone ?? []).map((host) => this.#last(host)),
      silent: (away.silent ?? []).map((host) => this.#last(host)),
    }
    let rightAfterMs: number | undefined
    let wrong: readonly string[] = []
    const isSettled = async (): Promise<boolean> => {
      // Check the hosts' kernel routes first, because that is cheaper than querying their agents.
      wrong = await this.#missingRoutes(hosts, absent)
      if (wrong.length > 0) return false
      rightAfterMs ??= performance.now() - from
      wrong = await this.#check(hosts, absent)
      return wrong.length === 0
    }
    const failure = () => [`${what}:`, ...wrong, ...hosts.map((host) => host.tail())].join('\n')
    await until(failure, isSettled, settledWithinMs)
    const seconds = ((rightAfterMs ?? 0) / 1_000).toFixed(1)
    this.screen?.good(`${what}: all ${hosts.length} kernels right within ${seconds} s`)
  }

  /** Waits until both parts of a split network have settled separately. */
  async settleApart(what: string, parts: readonly [LabHost[], LabHost[]]): Promise<void> {
    const [one, other] = parts
    await this.settle(`${what}, one side`, { gone: other })
    await this.settle(`${what}, the other side`, { gone: one })
  }

  /** Runs the callback, and checks that the test traffic between two unaffected hosts loses no packets. */
  async undisturbed(story: () => Promise<void>): Promise<void> {
    const [here, there] = this.#containers ?? []
    if (!here || !there) throw new Error('the stage is not set')
    const stop = await here.stream(there, intervalMs)
    await story()
    const { sent, received } = await stop()
    if (sent === 0 || received < sent) {
      throw new Error(`${received} of ${sent} echoes arrived`)
    }
    this.screen?.good(`${received} of ${sent} echoes between unaffected hosts arrived`)
  }

  /** Runs the callback, and checks that no host's routes change meanwhile. */
  async unchanged(story: () => Promise<void>): Promise<void> {
    const monitors = await Promise.all(this.hosts.map((host) => RouteMonitor.start(host.namespace)))
    await story()
    const changes = (await Promise.all(monitors.map((monitor) => monitor.stop()))).flat()
    if (changes.length > 0) throw new Error(`routes changed: ${changes.join('; ')}`)
    this.screen?.good(`ip monitor route: no change on ${monitors.length} hosts`)
  }

  /** Repeats a command until its output matches. */
  async shows(host: LabHost, words: readonly string[], fits: RegExp): Promise<void> {
    let shown = ''
    const find = async (): Promise<string | undefined> => {
      shown = (await host.cli(...words)).stdout
      return shown.split('\n').find((line) => fits.test(line))
    }
    const what = () => `starling ${words.join(' ')} on ${host.name} shows ${fits}:\n${shown}`
    const found = await until(what, find, settledWithinMs, { pauseMsMax: 1_000 })
    this.screen?.event(host.name, found.trim())
  }

  /** Returns the container subnet that the host reported when the cluster was last seen to converge. */
  subnetOf(host: LabHost): string {
    return this.#last(host).status.claims[0]?.prefix ?? ''
  }

  #at(index: number): LabHost {
    const host = this.hosts[index]
    if (!host) throw new Error('a stage has four hosts at the least')
    return host
  }

  #last(host: LabHost): ObservedHost {
    const seen = this.#seen.get(host)
    if (!seen) throw new Error(`${host.name} was not seen yet`)
    return seen
  }

  async #container(index: number): Promise<Container> {
    const host = this.#at(index)
    const [network = '', length = ''] = this.subnetOf(host).split('/')
    const base = network.slice(0, network.lastIndexOf('.'))
    return host.addContainer(`${base}.77/${length}`, `${base}.1`)
  }

  async #missingRoutes(hosts: readonly LabHost[], absent: AbsentHosts): Promise<string[]> {
    const last = hosts.flatMap((host) => this.#seen.get(host) ?? [])
    if (last.length < hosts.length) return []
    const kernels = await Promise.all(hosts.map((host) => host.routes()))
    return last.flatMap((host, index) => {
      const found = new Set(kernels[index]?.map(formatIpRouteEntry))
      return expectedRoutes(host, last, absent).flatMap((route) =>
        found.has(route) ? [] : `${host.name}: the kernel lacks ${route}`,
      )
    })
  }

  /**
   * Runs all checks and returns the failures. Saves the observed state only if all pass, because claims may still
   * change until then.
   */
  async #check(hosts: readonly LabHost[], absent: AbsentHosts): Promise<readonly string[]> {
    const { observed, wrong } = await checkClusterInvariants(hosts, absent)
    if (wrong.length > 0) return wrong
    for (const [index, host] of hosts.entries()) {
      const seen = observed[index]
      if (seen) this.#seen.set(host, seen)
    }
    return []
  }
}
