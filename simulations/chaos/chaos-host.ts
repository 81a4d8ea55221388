/** One host in a chaos run: a network namespace on the shared LAN, with an agent and two test containers. */

import type { StatusResponse } from '../../src/wire/proto/starling.ts'
import { AgentHost } from '../lab/agent-host.ts'
import { CniRuntime } from '../lab/cni-runtime.ts'
import type { DockerCli } from '../lab/docker.ts'
import { type IpRouteEntry, ip } from '../lab/iproute.ts'
import { until } from '../lab/poll.ts'
import { childPidsOf, measureProcessOrZero } from '../lab/processes.ts'
import {
  composeServiceOfAgent,
  composeServiceOfPauseContainer,
  hostLanAddress,
} from './compose-file.ts'
import { ChaosContainer } from './container.ts'
import { chaosAddressPool } from './pool.ts'

/** How long an agent may take to start. */
const answersWithinMs = 60_000
/** How long an agent may take to converge. */
const waitMs = 20_000

export interface ChaosHostOptions {
  readonly number: number
  readonly docker: DockerCli
  /** The Compose project's name, which is also the prefix of the namespaces' names. */
  readonly project: string
  /** The directory on this machine that the agent's container mounts as /run/starling. */
  readonly directory: string
  /** The directory on this machine that the agent's container mounts as /var/lib/starling. */
  readonly state: string
}

export class ChaosHost extends AgentHost {
  readonly number: number
  readonly state: string
  /** The test container that exchanges echo requests and replies with the containers of all other hosts. */
  readonly guest: ChaosContainer
  /** The container that probes unreachable addresses, to check that they produce an ICMP error. */
  readonly prober: ChaosContainer
  /** The MAC address of the host's interface. Docker derives it from the IP address, so it survives a restart. */
  mac = ''
  protected override readonly callMs = 5_000
  readonly #docker: DockerCli
  readonly #project: string
  readonly #runtime: CniRuntime<ChaosHost>

  constructor({ number, docker, project, directory, state }: ChaosHostOptions) {
    const namespace = `${project}-h${number}`
    super({ name: `host${number}`, namespace, address: hostLanAddress(number), directory })
    this.number = number
    this.state = state
    this.#docker = docker
    this.#project = project
    this.#runtime = new CniRuntime(this)
    this.guest = new ChaosContainer(`${project}-w${number}`, this.#runtime)
    this.prober = new ChaosContainer(`${project}-wp${number}`, this.#runtime)
  }

  /** The name of the Docker container that runs the agent. */
  get agent(): string {
    return `${this.#project}_${composeServiceOfAgent(this.number)}_1`
  }

  get holder(): string {
    return `${this.#project}_${composeServiceOfPauseContainer(this.number)}_1`
  }

  // Observations

  /** Returns the agent's pid as seen from outside its container, or 0 if it is not running. */
  async agentPid(): Promise<number> {
    return Number(await this.#docker.inspect(this.agent, '{{.State.Pid}}'))
  }

  async agentId(): Promise<string> {
    return this.#docker.inspect(this.agent, '{{.Id}}')
  }

  /** Returns the pid of the agent's netlink monitor (a child process), or 0 if the monitor is not running. */
  async monitorPid(): Promise<number> {
    return measureProcessOrZero(await this.agentPid(), (pid) => childPidsOf(pid)[0] ?? 0)
  }

  /** Returns starling's routes to other hosts. Leaves out the route that covers the whole container address pool. */
  override async routes(): Promise<IpRouteEntry[]> {
    const owned = await super.routes()
    return owned.filter(({ dst }) => dst !== chaosAddressPool)
  }

  /** Resolves with the agent's status once it has converged, or after `waitMs`. Rejects if the agent never responds. */
  converged(): Promise<StatusResponse> {
    const request = { wait: true, timeoutMs: waitMs }
    const ask = () => this.ask('Status', request, waitMs + this.callMs).catch(() => undefined)
    return until(`the agent of ${this.name} answers`, ask, answersWithinMs)
  }

  // Actions

  /**
   * Registers the host's network namespace with `ip netns`. Call it after each start of the container that holds the
   * namespace.
   */
  async attach(): Promise<void> {
    await ip(
      `netns attach ${this.namespace} ${await this.#docker.inspect(this.holder, '{{.State.Pid}}')}`,
    )
    const [link] = JSON.parse(await this.ip('-j link show dev eth0')) as { address: string }[]
    this.mac = link?.address ?? ''
  }

  async detach(): Promise<void> {
    await ip(`netns del ${this.namespace}`)
  }

  /** Attaches the host's two test containers, `guest` and `prober`, to its subnet through CNI. */
  async attachContainers(): Promise<void> {
    if (this.#runtime.conflist.plugins.length === 0) await this.#runtime.install()
    await this.guest.attach()
    await this.prober.attach()
  }

  async detachContainers(): Promise<void> {
    await this.guest.detach()
    await this.prober.detach()
  }
}
