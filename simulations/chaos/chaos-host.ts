/** One host of a chaos run: a namespace on the shared network with an agent and containers behind it. */

import type { StatusResponse } from '../../src/wire/proto/starling.ts'
import { AgentHost } from '../lab/agent-host.ts'
import { CniRuntime } from '../lab/cni-runtime.ts'
import type { Docker } from '../lab/docker.ts'
import { ip, type ShownRoute } from '../lab/iproute.ts'
import { until } from '../lab/poll.ts'
import { childrenOf, measure } from '../lab/processes.ts'
import { addressOf, agentService, holderService } from './compose-file.ts'
import { Guest } from './guest.ts'
import { pool } from './pool.ts'

/** How long an agent may take to start. */
const answersWithinMs = 60_000
/** How long an agent may take to converge. */
const waitMs = 20_000

export interface ChaosHostOptions {
  readonly number: number
  readonly docker: Docker
  /** Name of the Compose project. The names of namespaces start with it. */
  readonly project: string
  /** The agent's /run/starling. */
  readonly directory: string
  /** The agent's /var/lib/starling. */
  readonly state: string
}

export class ChaosHost extends AgentHost {
  readonly number: number
  readonly state: string
  /** Exchanges echoes with the containers of all other hosts. */
  readonly guest: Guest
  /** Sends packets that must be answered by an error. */
  readonly prober: Guest
  /** Hardware address of its interface. Docker derives it from the IP address, so it survives a restart. */
  mac = ''
  protected override readonly callMs = 5_000
  readonly #docker: Docker
  readonly #project: string
  readonly #runtime: CniRuntime<ChaosHost>

  constructor({ number, docker, project, directory, state }: ChaosHostOptions) {
    const namespace = `${project}-h${number}`
    super({ name: `host${number}`, namespace, address: addressOf(number), directory })
    this.number = number
    this.state = state
    this.#docker = docker
    this.#project = project
    this.#runtime = new CniRuntime(this)
    this.guest = new Guest(`${project}-w${number}`, this.#runtime)
    this.prober = new Guest(`${project}-wp${number}`, this.#runtime)
  }

  /** Names of its containers. */
  get agent(): string {
    return `${this.#project}_${agentService(this.number)}_1`
  }

  get holder(): string {
    return `${this.#project}_${holderService(this.number)}_1`
  }

  // Observations

  /** Process id of the agent on this machine, or 0. */
  async agentPid(): Promise<number> {
    return Number(await this.#docker.inspect(this.agent, '{{.State.Pid}}'))
  }

  async agentId(): Promise<string> {
    return this.#docker.inspect(this.agent, '{{.Id}}')
  }

  /** Process id of the agent's kernel monitor, or 0. */
  async readerPid(): Promise<number> {
    return measure(await this.agentPid(), (pid) => childrenOf(pid)[0] ?? 0)
  }

  /** Returns the owned routes to other hosts. */
  override async routes(): Promise<ShownRoute[]> {
    const owned = await super.routes()
    return owned.filter(({ dst }) => dst !== pool)
  }

  /** Resolves once the agent has converged or has had enough time to. Rejects if none answers. */
  converged(): Promise<StatusResponse> {
    const request = { wait: true, timeoutMs: waitMs }
    const ask = () => this.ask('Status', request, waitMs + this.callMs).catch(() => undefined)
    return until(`the agent of ${this.name} answers`, ask, answersWithinMs)
  }

  // Actions

  /** Gives the network namespace its name. Needed after each start of the holder. */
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

  /** Gives the containers addresses of the host's subnet through CNI. */
  async hang(): Promise<void> {
    if (this.#runtime.conflist.plugins.length === 0) await this.#runtime.install()
    await this.guest.hang()
    await this.prober.hang()
  }

  async unhang(): Promise<void> {
    await this.guest.unhang()
    await this.prober.unhang()
  }
}
