/** Starts and removes the agent's container, and finds out whether the agent in it has started. */

import { ApiError, withApiClient } from '../../../api/client.ts'
import { lastErrorIn } from '../../../cli/service.ts'
import { CommandError, fetchStatus } from '../../../cli/session.ts'
import { pollUntil } from '../../../ports/clock.ts'
import { systemClock } from '../../../ports/system-clock.ts'
import { agentContainerName, logCommand } from '../layout.ts'
import type { Dockerd } from './dockerd.ts'
import { forgetFailures, hasAgentFailed } from './supervisor.ts'

const startTimeoutMs = 60_000

export async function startAgentContainer(dockerd: Dockerd): Promise<void> {
  await forgetFailures()
  await dockerd.start(agentContainerName)
}

/** Stops the container first, so that its agent saves its state. */
export async function stopAndRemove(dockerd: Dockerd, name: string): Promise<void> {
  await dockerd.stop(name)
  await dockerd.remove(name)
}

/** Resolves once the agent answers on `socket`. Throws as soon as it has failed. */
export async function waitForAgent(dockerd: Dockerd, socket: string): Promise<void> {
  let isAnswering = false
  const isDecided = async () => {
    isAnswering = !((await withApiClient(socket, fetchStatus)) instanceof ApiError)
    return isAnswering || (await hasFailed(dockerd))
  }
  await pollUntil(systemClock, isDecided, { everyMs: 100, withinMs: startTimeoutMs })
  if (isAnswering) return
  const cause = await readLastError(dockerd)
  throw new CommandError(
    'service-failed',
    `the agent does not start${cause && ` (${cause})`}: see ${logCommand}`,
  )
}

export async function hasFailed(dockerd: Dockerd): Promise<boolean> {
  if (await hasAgentFailed()) return true
  const state = (await dockerd.inspect(agentContainerName))?.State
  return !state?.Running || state.Restarting
}

/** Returns the last error that the agent has logged since this command began, or an empty string. */
export async function readLastError(dockerd: Dockerd): Promise<string> {
  let log = ''
  await dockerd
    .readLog(agentContainerName, performance.timeOrigin, (_, bytes) => {
      log += bytes
    })
    // Not every log driver can be read.
    .catch(() => undefined)
  // An agent that fails before its log is open prints plain text.
  return lastErrorIn(log) || (/^(starling|\w*Error)\b.*/m.exec(log)?.[0] ?? '')
}
