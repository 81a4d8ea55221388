/** Reports problems that prevent Docker's containers from starting or from resolving each other. */

import { readFile } from 'node:fs/promises'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import {
  type DockerClient,
  type DockerNetwork,
  type InspectedContainer,
  isDockerErrorResponse,
} from './docker-client.ts'
import { daemonJsonPath, findDaemonWideDnsSettings, networkNameFilePath } from './dockerd.ts'

export interface DockerHealthDeps {
  readonly engine: Pick<
    DockerClient,
    'networks' | 'stoppedContainerIds' | 'inspectContainer' | 'startContainer'
  >
  readonly driver: string
  readonly stateDir: string
  readonly agentControl: Pick<AgentControl, 'view'>
  readonly reportProblem: (report: ProblemReport) => void
}

type Reporter = ReturnType<typeof createProblemReporter>

export class DockerHealthMonitor {
  readonly #deps: DockerHealthDeps
  readonly #reportDown: Reporter
  readonly #reportDns: Reporter
  #reportNetwork: Reporter = () => undefined
  /**
   * Maps container id to name, for each container that Docker failed to restart because it got no address. Docker does
   * not try again.
   */
  readonly #downContainers = new Map<string, string>()
  /** The last known name of starling's Docker network. Empty if the network never existed. */
  #networkName = ''
  /** The Docker networks that use starling's IPAM driver. Undefined while they are unknown. */
  #networks: readonly DockerNetwork[] | undefined

  constructor(deps: DockerHealthDeps) {
    const { reportProblem } = deps
    this.#deps = deps
    this.#reportDown = createProblemReporter(reportProblem, {
      code: 'docker-containers-down',
      subject: 'Docker',
    })
    this.#reportDns = createProblemReporter(reportProblem, {
      code: 'docker-dns-global',
      subject: daemonJsonPath,
    })
  }

  /**
   * Runs the Docker health checks, once per connection to dockerd. They need no repeating: by the time dockerd serves
   * its API, it has already read its settings and restarted its containers.
   */
  async handleConnected(): Promise<void> {
    const { engine, agentControl, stateDir, driver } = this.#deps
    const gateways = agentControl.view().ipam.subnets.map(({ gateway }) => gateway.text)
    this.#reportDns(await findDaemonWideDnsSettings(gateways))
    // Load the saved name of starling's Docker network. Ignore read errors: at worst, the agent fails to report that
    // the network was removed.
    this.#setNetworkName(
      (await readFile(networkNameFilePath(stateDir), 'utf8').catch(() => this.#networkName)).trim(),
    )
    await this.readNetworks()
    const timedOut: string[] = []
    for (const id of this.#networkName === ''
      ? []
      : await engine.stoppedContainerIds(this.#networkName)) {
      // Skip a stopped container that Docker cannot inspect, so that it does not block the others.
      const container = await engine.inspectContainer(id).catch((thrown) => {
        if (!isDockerErrorResponse(thrown)) throw thrown
      })
      const { name = '', hasRestartPolicy, error = '' } = container ?? {}
      if (hasRestartPolicy && (error.includes(driver) || /ipam/i.test(error)))
        this.#downContainers.set(id, name)
      if (container && wasWaitingForAgent(container)) timedOut.push(id)
    }
    this.#updateDownReport()
    void this.#startContainers(timedOut)
  }

  /** A container that fails again stays in the report. */
  async #startContainers(ids: readonly string[]): Promise<void> {
    for (const id of ids) await this.#deps.engine.startContainer(id).catch(() => undefined)
  }

  handleDisconnected(): void {
    this.#networks = undefined
    this.#downContainers.clear()
    this.#updateDownReport()
    this.checkNetwork()
  }

  /** Stops reporting a container as down. Called when it is running again or has been removed. */
  clearContainerDown(id: string): void {
    if (this.#downContainers.delete(id)) this.#updateDownReport()
  }

  /** Reads run one at a time, so that a late answer cannot replace a newer one. */
  readonly readNetworks = coalesceRuns(async (): Promise<void> => {
    const { engine, driver, stateDir } = this.#deps
    this.#networks = (await engine.networks()).filter(({ ipamDriver }) => ipamDriver === driver)
    const [{ name } = { name: this.#networkName }] = this.#networks
    const isNew = name !== this.#networkName
    this.#setNetworkName(name)
    this.checkNetwork()
    // Ignore write errors. Disk problems are reported elsewhere, and the agent still has the network's name in memory.
    const file = networkNameFilePath(stateDir)
    if (isNew)
      await replaceFileAtomically(file, `${name}\n`, 0o600, `${file}.${process.pid}.tmp`).catch(
        () => undefined,
      )
  })

  checkNetwork(): void {
    const own = this.#deps.agentControl.view().ipam.subnets.map(({ prefix }) => prefix)
    const [network] = this.#networks ?? []
    const isOutdated = (subnet: string) =>
      own.some(({ family, text }) => (family === 6) === subnet.includes(':') && text !== subnet)
    const outdated = network?.subnets.filter(isOutdated) ?? []
    if (outdated.length > 0) this.#reportNetwork(outdated.join(' and '))
    else if (!network && this.#networks && this.#networkName) this.#reportNetwork('removed')
    else this.#reportNetwork(undefined)
  }

  #setNetworkName(networkName: string): void {
    if (networkName === this.#networkName) return
    this.#networkName = networkName
    this.#reportNetwork(undefined)
    const condition = { code: 'docker-network-missing', subject: networkName } as const
    this.#reportNetwork = createProblemReporter(this.#deps.reportProblem, condition)
  }

  #updateDownReport(): void {
    const names = [...this.#downContainers.values()].sort()
    this.#reportDown(names.length > 0 ? names.join(' ') : undefined)
  }
}

/**
 * True if dockerd failed to restart the container because the agent's own container came too late. dockerd starts
 * containers in any order, and only 128 at a time for each core. The error is that of native/starling-relay.c.
 */
const wasWaitingForAgent = ({ hasRestartPolicy, startedAt, error }: InspectedContainer): boolean =>
  hasRestartPolicy && Date.parse(startedAt) > 0 && error.includes('the agent does not answer')
