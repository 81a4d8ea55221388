/** The calls to the agent. Each has its own connection, because Compose may run for days in between. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiClient } from '../../../api/client.ts'
import { type CliFeatures, loadFeatureProtos } from '../../../cli/feature.ts'
import { CommandError, fetchStatus, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import { socketPathFromEnvironment } from '../../../config/socket-path.ts'
import type { StatusResponse } from '../../../wire/proto/starling.ts'
import type { Project } from '../core/plan/project.ts'
import type { AssignComposeRequest, ComposeProjectResponse } from '../proto/starling.ts'

/** After dockerd has closed the agent's connection, the agent waits for up to 30 s. */
const completeWithinMs = 35_000

export class AgentCalls {
  readonly #features: CliFeatures

  constructor(features: CliFeatures) {
    this.#features = features
  }

  status(): Promise<StatusResponse> {
    return this.#call(fetchStatus)
  }

  async assign(change: Partial<AssignComposeRequest>): Promise<void> {
    const request = { project: '', add: [], remove: [], file: null, mounts: [], ...change }
    await this.#call((agent) => agent.call('AssignCompose', request, mutatingCallTimeoutMs))
  }

  /** Waits until the agent knows the services of all hosts. `checkpoint` may throw to end the wait. */
  async survey(
    { name, services, networks }: Project,
    checkpoint: () => void,
  ): Promise<ComposeProjectResponse> {
    const external = [...networks.values()].flatMap((each) => (each.external ? each.name : []))
    const request = { project: name, services: [...services.keys()], networks: external }
    const deadline = performance.now() + completeWithinMs
    while (performance.now() < deadline) {
      checkpoint()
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
    if (answer instanceof ApiError) throw answer
    return answer
  }
}
