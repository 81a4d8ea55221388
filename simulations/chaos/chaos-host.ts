/** One host in a chaos run: a network namespace on the shared LAN, with an agent and two test containers. */

import type { StatusResponse } from '../../src/wire/proto/starling.ts'
import { AgentHost } from '../lab/agent-host.ts'
import { CniRuntime } from '../lab/cni-runtime.ts'
import type { DockerCli } from '../lab/docker.ts'
import { type IpRouteEntry, ip } from '../lab/iproute.ts'
import { until } from '../lab/poll.ts'
import { childPidsOf, readProcessMetric } from '../lab/processes.ts'
import {
  composeServiceOfAgent,
  composeServiceOfPauseContainer,
  hostLanAddress,
} from './compose-file.ts'
import { ChaosContainer } from './container.ts'
import { chaosAddressPool } from './pool.ts'

/** How long an agent may take to start. */
const startTimeoutMs = 60_000
/** How long an agent may take to converge. */
const convergeTimeoutMs = 20_000

export interface ChaosHostOptions {
  readonly number: number
  readonly docker: DockerCli
  /** The Compose project's name, which is also the prefix of the namespaces' names. */
  readonly project: string
  /** The directory on this machine that the agent's container mounts as /run/starling. */
  readonly directory: string
  /** The directory on this machine that the agent's container mounts as /var/lib/starling. */
  readonly stateDirectory: string
}

export class ChaosHost extends AgentHost {
  readonly number: number
  readonly stateDirectory: string
  /** The test container that exchanges echo requests and replies with the containers of all other hosts. */
  readonly echoContainer: ChaosContainer
  /** The container that probes unreachable addresses, to check that they produce an ICMP error. */
  readonly probeContainer: ChaosContainer
  /** The MAC address of the host's interface. Docker derives it from the IP address, so it survives a restart. */
  mac = ''
  protected override readonly callTimeoutMs = 5_000
  readonly #docker: DockerCli
  readonly #project: string
  readonly #runtime: CniRuntime<ChaosHost>

  constructor({ number, docker, project, directory, stateDirectory }: ChaosHostOptions) {
    const namespace = `${project}-h${number}`
    super({ name: `host${number}`, namespace, address: hostLanAddress(number), directory })
    this.number = number
    this.stateDirectory = stateDirectory
    this.#docker = docker
    this.#project = project
    this.#runtime = new CniRuntime(this)
    this.echoContainer = new ChaosContainer(`${project}-w${number}`, this.#runtime)
    this.probeContainer = new ChaosContainer(`${project}-wp${number}`, this.#runtime)
  }

  /** The name of the Docker container that runs the agent. */
  get agentContainerName(): string {
    return `${this.#project}_${composeServiceOfAgent(this.number)}_1`
  }

  get pauseContainerName(): string {
    return `${this.#project}_${composeServiceOfPauseContainer(this.number)}_1`
  }

  // Methods that read the host's state

  /** Returns the agent's pid as seen from outside its container, or 0 if it is not running. */
  async agentPid(): Promise<number> {
    return Number(await this.#docker.inspect(this.agentContainerName, '{{.State.Pid}}'))
  }

  async agentContainerId(): Promise<string> {
    return this.#docker.inspect(this.agentContainerName, '{{.Id}}')
  }

  /** Returns the pid of the agent's netlink monitor (a child process), or 0 if the monitor is not running. */
  async monitorPid(): Promise<number> {
    return readProcessMetric(await this.agentPid(), (pid) => childPidsOf(pid)[0] ?? 0)
  }

  /** Returns starling's routes to other hosts. Leaves out the route that covers the whole container address pool. */
  override async routes(): Promise<IpRouteEntry[]> {
    const owned = await super.routes()
    return owned.filter(({ dst }) => dst !== chaosAddressPool)
  }

  /**
   * Resolves with the agent's status once it has converged, or after `convergeTimeoutMs`. Rejects if the agent never
   * responds.
   */
  waitForConvergence(): Promise<StatusResponse> {
    const request = { wait: true, timeoutMs: convergeTimeoutMs }
    const ask = () =>
      this.callApi('Status', request, convergeTimeoutMs + this.callTimeoutMs).catch(() => undefined)
    return until(`the agent of ${this.name} answers`, ask, startTimeoutMs)
  }

  // Methods that change the host's state

  /**
   * Registers the host's network namespace with `ip netns`. Call it after each start of the container that holds the
   * namespace.
   */
  async registerNamespace(): Promise<void> {
    await ip(
      `netns attach ${this.namespace} ${await this.#docker.inspect(this.pauseContainerName, '{{.State.Pid}}')}`,
    )
    const [link] = JSON.parse(await this.ip('-j link show dev eth0')) as { address: string }[]
    this.mac = link?.address ?? ''
  }

  async unregisterNamespace(): Promise<void> {
    await ip(`netns del ${this.namespace}`)
  }

  /** Attaches the host's two test containers, `echoContainer` and `probeContainer`, to its subnet through CNI. */
  async attachContainers(): Promise<void> {
    if (this.#runtime.conflist.plugins.length === 0) await this.#runtime.install()
    await this.echoContainer.attach()
    await this.probeContainer.attach()
  }

  async detachContainers(): Promise<void> {
    await this.echoContainer.detach()
    await this.probeContainer.detach()
  }
}
