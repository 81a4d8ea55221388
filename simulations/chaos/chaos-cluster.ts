/**
 * Runs the cluster for a chaos test. All hosts belong to one Docker Compose project, and their containers exchange
 * test traffic.
 */

import { mkdir, readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { checkClusterInvariants } from '../lab/checkers.ts'
import type { DockerCli } from '../lab/docker.ts'
import type { Dockerd } from '../lab/dockerd.ts'
import { ip, namespacesWithPrefix } from '../lab/iproute.ts'
import { removeNamespaces, unmountAllBelow } from '../lab/leftovers.ts'
import { monotonicNow, RouteObserver } from '../lab/observer.ts'
import { poll } from '../lab/poll.ts'
import { run } from '../lab/programs.ts'
import { addWireguardDevice } from '../lab/wireguard.ts'
import { ChaosHost } from './chaos-host.ts'
import {
  type AgentContainerOverrides,
  buildComposeFile,
  type ChaosComposeProject,
  clockOffsetFileName,
  composeServiceOfAgent,
  composeServiceOfPauseContainer,
  runDirectoryOf,
  stateDirectoryOf,
} from './compose-file.ts'
import type { ChaosLogLine } from './evaluation/log-line.ts'
import { FullMeshTrafficGenerator } from './mesh.ts'
import { chaosAddressPool } from './pool.ts'

export interface ChaosClusterOptions {
  readonly daemon: Dockerd
  readonly project: ChaosComposeProject
  readonly report: (line: ChaosLogLine) => void
  /** The image of an earlier version. Undefined if none is available or needed. */
  readonly earlierImage: string | undefined
}

/** Size of the file system for a host's state. */
const stateDiskSizeMb = 32
/** Routes that belong to another program, one outside and one inside the pool. Agents must leave them alone. */
export const foreignRoutePrefixes = ['203.0.113.0/24', '172.31.254.0/24'] as const

const settleTimeoutMs = 60_000

interface SettleOptions {
  /** The problem codes to ignore. */
  readonly ignoredProblems?: readonly string[]
  readonly timeoutMs?: number
}

export interface ConvergenceWaitResult {
  readonly rightAtMs: number | undefined
  readonly wrong: readonly string[]
}
const ownProtocol = 83

export class ChaosCluster {
  readonly hosts: readonly ChaosHost[]
  readonly daemon: Dockerd
  readonly docker: DockerCli
  readonly project: ChaosComposeProject
  /** The Docker daemon's network namespace. It contains the bridge that acts as the hosts' switch. */
  readonly daemonNamespace: string
  readonly report: (line: ChaosLogLine) => void
  readonly earlierImage: string | undefined
  readonly mesh: FullMeshTrafficGenerator
  /** When a route of any host last changed. */
  lastRouteChangeAtMs = 0
  changes = 0
  readonly #changes = new Map<number, AgentContainerOverrides>()
  readonly #observers = new Map<ChaosHost, RouteObserver>()
  /** starling's routes on each host, as "destination metric". Kernel notifications keep the sets up to date. */
  readonly #routes = new Map<ChaosHost, Set<string>>()

  constructor({ daemon, project, report, earlierImage }: ChaosClusterOptions) {
    const { docker } = daemon
    this.daemon = daemon
    this.docker = docker
    this.project = project
    this.daemonNamespace = daemon.location.namespace
    this.report = report
    this.earlierImage = earlierImage
    this.hosts = Array.from(
      { length: project.hosts },
      (_, number) =>
        new ChaosHost({
          number,
          docker,
          project: project.name,
          directory: runDirectoryOf(project.directory, number),
          stateDirectory: stateDirectoryOf(project.directory, number),
        }),
    )
    this.mesh = new FullMeshTrafficGenerator(
      this.hosts,
      project.isEncrypted ? 1_420 : 1_500,
      report,
    )
  }

  get #composeFile(): string {
    return join(this.project.directory, 'compose.json')
  }

  compose(...args: readonly string[]): Promise<string> {
    return this.docker.compose({ file: this.#composeFile, project: this.project.name }, args)
  }

  async up(): Promise<void> {
    for (const host of this.hosts) {
      await mkdir(host.directory, { recursive: true })
      await this.setClockOffset(host, '+0')
      await mkdir(host.stateDirectory, { recursive: true })
      const options = `size=${stateDiskSizeMb}m,mode=0700`
      await run(['mount', '-t', 'tmpfs', '-o', options, 'starling-chaos', host.stateDirectory])
    }
    await this.#writeComposeFile()
    const up = (...services: string[]) => this.compose('up', '--detach', '--no-build', ...services)
    await up(...this.hosts.map(({ number }) => composeServiceOfPauseContainer(number)))
    for (const host of this.hosts) await this.attach(host)
    await up()
  }

  /** Sets the offset of an agent's clock, in libfaketime's format such as `+1h`. */
  setClockOffset(host: ChaosHost, offset: string): Promise<void> {
    return writeFile(join(host.directory, clockOffsetFileName), `${offset}\n`)
  }

  /** Recreates the agent's container with these overrides. `{}` restores the default image and environment. */
  async change(host: ChaosHost, change: AgentContainerOverrides): Promise<void> {
    this.#changes.set(host.number, change)
    await this.#writeComposeFile()
    await this.recreateAgent(host)
  }

  /** Recreates the agent's container. */
  async recreateAgent({ number }: ChaosHost): Promise<void> {
    const how = ['--detach', '--no-build', '--no-deps', '--force-recreate']
    await this.compose('up', ...how, composeServiceOfAgent(number))
  }

  /** Deletes the stored state of the host's agent. */
  async clearState({ stateDirectory }: ChaosHost): Promise<void> {
    for (const name of await readdir(stateDirectory))
      await rm(join(stateDirectory, name), { recursive: true })
  }

  /** The name of the bridge that connects the hosts. */
  async switchName(): Promise<string> {
    const shown = await ip(`-n ${this.daemonNamespace} -j link show type bridge`)
    const bridges = JSON.parse(shown) as { ifname: string }[]
    return bridges.find(({ ifname }) => ifname.startsWith('br-'))?.ifname ?? ''
  }

  async #writeComposeFile(): Promise<void> {
    await writeFile(
      this.#composeFile,
      buildComposeFile({ ...this.project, overrides: this.#changes }),
    )
  }

  /**
   * Prepares a host's namespace and starts observing its routes. Call it after each start of the container that holds
   * the namespace, before the agent starts.
   */
  async attach(host: ChaosHost): Promise<void> {
    await host.registerNamespace()
    if (this.project.isEncrypted) await addWireguardDevice(host, 'starling-w')
    const observer = await RouteObserver.start([host.namespace])
    const routes = new Set((await host.routes()).map(({ dst, metric = 0 }) => `${dst} ${metric}`))
    this.#routes.set(host, routes)
    observer.listen(({ at, protocol, type, destination, metric }) => {
      if (destination === chaosAddressPool) return
      const isOwned = protocol === ownProtocol
      if (isOwned) {
        this.lastRouteChangeAtMs = at
        this.changes += 1
        if (type === 'added') routes.add(`${destination} ${metric}`)
        else routes.delete(`${destination} ${metric}`)
      } else if (type === 'added' || !foreignRoutePrefixes.some((alien) => alien === destination))
        return
      const { number } = host
      this.report({ type: 'route', host: number, atMs: at, change: type, destination, isOwned })
    })
    this.#observers.set(host, observer)
    for (const alien of foreignRoutePrefixes) await host.ip(`route replace unreachable ${alien}`)
  }

  /**
   * Returns the agents' pids by container name. A stopped container has pid 0, and a container that does not exist is
   * left out.
   */
  async agentPids(): Promise<ReadonlyMap<string, number>> {
    const names = this.hosts.map(({ agentContainerName }) => agentContainerName)
    const { stdout } = await this.docker.runAllowingFailure([
      'inspect',
      ...names,
      '--format',
      '{{.Name}} {{.State.Pid}}',
    ])
    return new Map(
      stdout
        .split('\n')
        .filter(Boolean)
        .map((line) => line.split(' ') as [string, string])
        .map(([name, pid]) => [name.slice(1), Number(pid)]),
    )
  }

  /** Returns the number of starling's routes in a host's kernel. */
  routeCountOf(host: ChaosHost): number {
    return this.#routes.get(host)?.size ?? 0
  }

  hasRoute(host: ChaosHost, destination: string): boolean {
    const routes = [...(this.#routes.get(host) ?? [])]
    return routes.some((route) => route.startsWith(`${destination} `))
  }

  async detach(host: ChaosHost): Promise<void> {
    this.#routes.delete(host)
    await this.#observers.get(host)?.stop()
    this.#observers.delete(host)
    // Delete the WireGuard device first. Otherwise its wireguard-go process would keep the namespace alive.
    if (this.project.isEncrypted) await host.ip('link del starling-w')
    await host.unregisterNamespace()
  }

  /**
   * Waits until the cluster has recovered, and returns the time of recovery. On timeout, returns a list of what is
   * still wrong.
   */
  async waitForRecovery({
    ignoredProblems = [],
    timeoutMs = settleTimeoutMs,
  }: SettleOptions = {}): Promise<ConvergenceWaitResult> {
    let last = { wrong: [] as readonly string[], areRoutes: true }
    const rightAtMs = await poll(async () => {
      const askedAtMs = monotonicNow()
      const wereRoutes = last.areRoutes
      last = await this.#findFailures(ignoredProblems)
      if (last.wrong.length > 0) return undefined
      // The cluster has recovered. If the previous poll found wrong routes (`wereRoutes`), date the recovery by the
      // last route change, which is more exact than the time of this poll.
      return wereRoutes ? Math.min(askedAtMs, this.lastRouteChangeAtMs) : askedAtMs
    }, timeoutMs)
    return { rightAtMs, wrong: last.wrong }
  }

  /**
   * Checks the hosts' routes and agents. In the result, `wrong` lists the failures, and `areRoutes` is true if a host
   * has too many or too few routes.
   */
  async #findFailures(
    except: readonly string[],
  ): Promise<{ wrong: readonly string[]; areRoutes: boolean }> {
    // Count each host's kernel routes first, because that is cheaper than querying its agent.
    for (const host of this.hosts) {
      const count = (await host.routes().catch(() => [])).length
      if (count !== this.hosts.length - 1) {
        const what = `${host.name}: its kernel has ${count} of ${this.hosts.length - 1} routes`
        return { wrong: [what], areRoutes: true }
      }
    }
    const { observed, wrong } = await checkClusterInvariants(this.hosts)
    const problems = observed.flatMap(({ name, status }) =>
      status.problems
        .filter(({ code }) => !except.includes(code))
        .map(({ message }) => `problem: ${name}: ${message}`),
    )
    return { wrong: [...wrong, ...problems], areRoutes: false }
  }

  /** Removes everything that was created. */
  async down(): Promise<void> {
    await this.mesh.stop()
    for (const host of [...this.#observers.keys()]) await this.detach(host)
    await removeNamespaces(`${this.project.name}-w`)
    for (const namespace of await namespacesWithPrefix(`${this.project.name}-h`)) {
      await ip(`netns del ${namespace}`)
    }
    await this.compose('down', '--volumes', '--remove-orphans', '--timeout', '1')
    await unmountAllBelow(this.project.directory)
    await rm(this.project.directory, { recursive: true, force: true })
  }
}
