/** The calls to the agent. Each has its own connection, because Compose may run for days in between. */

import { access, constants } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiClient } from '../../../api/client.ts'
import { type CliFeatures, loadFeatureProtos } from '../../../cli/feature.ts'
import { CommandError, fetchStatus, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import { socketPathFromEnvironment } from '../../../config/socket-path.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import type { StatusResponse } from '../../../wire/proto/starling.ts'
import type { ServicePlacement } from '../core/plan/placement.ts'
import type {
  AssignComposeRequest,
  ComposeProjectRequest,
  ComposeProjectResponse,
} from '../proto/starling.ts'

/** After dockerd has closed the agent's connection, the agent waits for up to 30 s. */
const completeWithinMs = 35_000
/** An agent that hangs must not hold up a command that does not need it. */
const glanceTimeoutMs = 2_000

export class AgentCalls {
  readonly #features: CliFeatures

  constructor(features: CliFeatures) {
    this.#features = features
  }

  status(): Promise<StatusResponse> {
    return this.#call(fetchStatus)
  }

  /** Says so if this user may not use the agent's socket. */
  async findMissingPermission(): Promise<string | undefined> {
    const code = await access(socketPathFromEnvironment(), constants.W_OK).catch(errorCodeOf)
    return code === 'EACCES'
      ? 'no permission to use the agent: run this as root, or have root run starling set socketGroup=docker'
      : undefined
  }

  async assign(change: Partial<AssignComposeRequest>): Promise<void> {
    const lists = { add: [], remove: [], mounts: [], containers: [], standings: [] }
    const request = {
      project: '',
      file: null,
      reservation: null,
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
    query: Omit<ComposeProjectRequest, 'allServices'>,
    interruption: AbortSignal,
  ): Promise<ComposeProjectResponse> {
    const request = { ...query, allServices: true }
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
      socketPathFromEnvironment(),
      use,
      await loadFeatureProtos(this.#features),
    )
    if (!(answer instanceof ApiError)) return answer
    const missing = await this.findMissingPermission()
    throw missing ? new CommandError(answer.code, missing) : answer
  }
}
