/**
 * Queries an agent over a connection that stays open between polls, because connecting costs both ends 30 ms of CPU
 * time.
 */

import type { LabHost } from '../../simulations/lab/host.ts'
import { recordSeenLogCode } from '../../simulations/lab/seen-codes.ts'
import { type ApiClient, connectApi } from '../../src/api/client.ts'
import type { RpcMethods } from '../../src/wire/proto/starling.ts'

/** The read-only API calls. */
type ReadOnlyCall = 'Status' | 'Claims' | 'Routes' | 'Leases' | 'Peers'

interface IdleConnection {
  readonly api: ApiClient
  readonly closeTimer: NodeJS.Timeout
}

/**
 * How long an idle connection stays open. It exceeds the polling interval, so that the next poll can reuse the
 * connection.
 */
const idleTimeoutMs = 1_000
/**
 * Idle API connections to agents. They are keyed by the agent's pid, so that none is reused after the agent restarts.
 */
const idleConnections = new Map<number, IdleConnection>()

/** Makes an API call like `host.callApi`, but reuses the connection. */
export async function queryAgent<Name extends ReadOnlyCall>(
  host: LabHost,
  name: Name,
  request: Partial<RpcMethods[Name][0]> = {},
  timeoutMs = 10_000,
): Promise<RpcMethods[Name][1]> {
  const pid = host.agentPid
  if (pid === undefined) return host.callApi(name, request, timeoutMs)
  const api = takeIdleConnection(pid) ?? (await connectApi(host.socket))
  try {
    const answer = await api.call(name, request as RpcMethods[Name][0], timeoutMs)
    if ('problems' in answer) for (const { code } of answer.problems) recordSeenLogCode(code)
    takeIdleConnection(pid)?.close()
    idleConnections.set(pid, {
      api,
      closeTimer: setTimeout(() => takeIdleConnection(pid)?.close(), idleTimeoutMs).unref(),
    })
    return answer
  } catch (error) {
    api.close()
    throw error
  }
}

function takeIdleConnection(pid: number): ApiClient | undefined {
  const spare = idleConnections.get(pid)
  idleConnections.delete(pid)
  clearTimeout(spare?.closeTimer)
  return spare?.api
}
