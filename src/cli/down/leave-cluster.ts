/** Takes this host out of its cluster, which only its agent can do. */

import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readIdentity } from '../../adapters/store/identity.ts'
import { readStoredState } from '../../adapters/store/store.ts'
import { ApiError, withApiClient } from '../../api/client.ts'
import type { Config } from '../../config/derived.ts'
import { hasAdmission } from '../../config/missing-admission.ts'
import { isStarlingBridgeName } from '../../core/text/device-names.ts'
import { pollUntil } from '../../ports/clock.ts'
import { systemClock } from '../../ports/system-clock.ts'
import { CommandError, fetchStatus, mutatingCallTimeoutMs, queryTimeoutMs } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'
import type { Installation } from './installation.ts'

/** The polling interval and timeout while waiting for the agent to start, find a peer or exit. */
const agentPollingOptions = { everyMs: 100, withinMs: 20_000 }

/** If the host is a cluster member but no agent is running, a temporary agent runs until `task` finishes. */
export async function withAgentRunning(
  { config, args, env, service, status }: Installation,
  steps: StepReporter,
  task: () => Promise<void>,
): Promise<void> {
  if (status || !(await isClusterMember(config))) return task()
  await using cleanup = new AsyncDisposableStack()
  await steps.perform('service', ['start', 'the agent, to leave the cluster'], async () => {
    // Stop the service first. It may be about to restart, and would then clash with the temporary agent.
    await service?.stop()
    const words = [process.argv[1] ?? '', 'agent', ...args]
    // With a key that nobody has, the agent cannot tell the cluster, but it still cleans up the host.
    const key = !hasAdmission(config) && { STARLING_CLUSTER_KEY: randomBytes(32).toString('hex') }
    const agent = spawn(process.execPath, words, { env: { ...env, ...key }, stdio: 'ignore' })
    const ended = once(agent, 'exit')
    cleanup.defer(async () => {
      agent.kill()
      await ended
    })
    await pollUntil(
      systemClock,
      async () => agent.exitCode !== null || (await isAgentResponding(config)),
      agentPollingOptions,
    )
  })
  await task()
}

export async function leaveCluster({ config }: Installation, steps: StepReporter): Promise<void> {
  if (!(await isAgentResponding(config)) && !(await isClusterMember(config))) return
  let unconfirmedNode: string | undefined
  await steps.perform('cluster', ['leave', 'the cluster'], async (reportAs) => {
    const status = await withApiClient(config.socket, fetchStatus)
    if (status instanceof ApiError) {
      unconfirmedNode = await readNodeIdOrName(config)
      return reportAs('could not leave the cluster, because the agent does not answer')
    }
    let isUnconfirmed = false
    const outcome = await withApiClient(config.socket, async (agent) => {
      const hasPeer = async () => {
        const { nodes, peersConnected, phase } = await fetchStatus(agent)
        isUnconfirmed = nodes !== 1 && (peersConnected === 0 || phase === 'joining')
        return !isUnconfirmed
      }
      await pollUntil(systemClock, hasPeer, agentPollingOptions)
      // With `force`, the node leaves even if addresses are still leased. That is safe if the bridge is starling's
      // own: an earlier check found no containers on it, so any remaining leases are stale.
      const leaveResponse = await agent.call(
        'Leave',
        { force: isStarlingBridgeName(config.bridge) },
        mutatingCallTimeoutMs + queryTimeoutMs,
      )
      isUnconfirmed ||= leaveResponse.unconfirmed
    })
    if (outcome instanceof ApiError && outcome.code !== 'left')
      throw new CommandError(outcome.code, outcome.message)
    await pollUntil(
      systemClock,
      async () => !(await isAgentResponding(config)),
      agentPollingOptions,
    )
    if (isUnconfirmed) unconfirmedNode = status.node
  })
  if (unconfirmedNode)
    steps.print('warning', `no other host confirmed it: ${adviceToEvict(unconfirmedNode)}`)
}

const adviceToEvict = (node: string): string => `run starling evict ${node} on one of them`

/** Says what the operator must do for a host that goes without leaving. Undefined unless the host is in a cluster. */
export const adviseInsteadOfLeaving = async (config: Config): Promise<string | undefined> =>
  (await isClusterMember(config))
    ? `the other hosts still route to this one: ${adviceToEvict(await readNodeIdOrName(config))}`
    : undefined

/**
 * Returns this node's id. If the identity file cannot be read, falls back to the node's name, which may not be unique.
 */
const readNodeIdOrName = async ({ stateDir, name }: Config): Promise<string> =>
  (await readIdentity(stateDir).catch(() => undefined))?.id ?? name

/** Whether the stored state shows that this host is in a cluster. Assumes that it is if the state is unreadable. */
async function isClusterMember({ stateDir }: Config): Promise<boolean> {
  try {
    const identity = await readIdentity(stateDir)
    const stored = identity && (await readStoredState(stateDir, identity.id))
    return stored?.own.entry?.body.kind === 'record'
  } catch {
    return true
  }
}

const isAgentResponding = async ({ socket }: Config): Promise<boolean> =>
  !((await withApiClient(socket, fetchStatus)) instanceof ApiError)
