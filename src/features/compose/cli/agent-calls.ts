/** The calls to the agent. Each has its own connection, because Compose may run for days in between. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiClient } from '../../../api/client.ts'
import { type CliFeatures, loadFeatureProtos } from '../../../cli/feature.ts'
import { CommandError, fetchStatus, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import type { PeerInfo, StatusResponse } from '../../../wire/proto/starling.ts'
import type { ServicePlacement } from '../core/plan/placement.ts'
import type {
  AssignComposeRequest,
  ComposeProjectRequest,
  ComposeProjectResponse,
} from '../proto/starling.ts'
import type { Host } from './host.ts'

/** After dockerd has closed the agent's connection, the agent waits for up to 30 s. */
const completeWithinMs = 35_000
/** An agent that hangs must not hold up a command that does not need it. */
const glanceTimeoutMs = 2_000

export class AgentCalls {
  readonly #features: CliFeatures
  readonly #host: Host

  constructor(features: CliFeatures, host: Host) {
    this.#features = features
    this.#host = host
  }

  on(host: Host): AgentCalls {
    return new AgentCalls(this.#features, host)
  }

  status(): Promise<StatusResponse> {
    return this.#call(fetchStatus)
  }

  async peers(): Promise<readonly PeerInfo[]> {
    return (await this.#call((agent) => agent.call('Peers', {}, mutatingCallTimeoutMs))).peers
  }

  /** Releases a service's address. The agent refuses while any host has one of its containers. */
  async forgetService(name: string): Promise<void> {
    await this.#call((agent) => agent.call('ForgetService', { name }, mutatingCallTimeoutMs))
  }

  async assign(change: Partial<AssignComposeRequest>): Promise<void> {
    const lists = { add: [], remove: [], mounts: [], containers: [], standings: [] }
    const request = {
      project: '',
      file: null,
      reservation: null,
      drain: null,
      sweep: false,
      ...lists,
      ...change,
    }
    await this.#call((agent) => agent.call('AssignCompose', request, mutatingCallTimeoutMs))
  }

  /** Returns where a project's services are, as far as the agent knows at once. */
  async glance(project: string, services: readonly string[]): Promise<readonly ServicePlacement[]> {
    const request = { project, services, networks: [], existingNetworks: [], allServices: true }
    const answer = await this.#call((agent) =>
      agent.call('ComposeProject', request, glanceTimeoutMs),
    )
    return answer.placements
  }

  /** Waits until the agent knows the services of all hosts. */
  async survey(
    query: Partial<ComposeProjectRequest> & { readonly project: string },
    interruption: AbortSignal,
  ): Promise<ComposeProjectResponse> {
    const request = {
      services: [],
      networks: [],
      existingNetworks: [],
      ...query,
      allServices: true,
    }
    const deadline = performance.now() + completeWithinMs
    while (performance.now() < deadline) {
      interruption.throwIfAborted()
      const answer = await this.#call((agent) =>
        agent.call('ComposeProject', request, mutatingCallTimeoutMs),
      )
      if (answer.complete) return answer
      await sleep(200)
    }
    throw new CommandError(
      'compose-refused',
      "the agent has not joined its cluster, or cannot read Docker's API: check starling status, and the setting dockerSocket",
    )
  }

  async #call<T>(use: (agent: ApiClient) => Promise<T>): Promise<T> {
    // Loading gRPC takes as long as Compose needs to read the project, so both happen at once.
    const { ApiError, withApiClient } = await import('../../../api/client.ts')
    const answer = await withApiClient(
      this.#host.agentSocket,
      use,
      await loadFeatureProtos(this.#features),
    )
    if (!(answer instanceof ApiError)) return answer
    const { name, isRemote, findMissingPermission } = this.#host
    const isSilent = isRemote && answer.code === 'unreachable'
    const text =
      (await findMissingPermission()) ??
      (isSilent && `the agent of ${name} does not answer: run starling status there`)
    throw text ? new CommandError(answer.code, text) : answer
  }
}
