/**
 * Queries an agent over a connection that stays open between polls, because connecting costs both ends 30 ms of CPU
 * time.
 */

import type { LabHost } from '../../simulations/lab/host.ts'
import { recordSeenLogCode } from '../../simulations/lab/seen-codes.ts'
import { type ApiClient, connectApi } from '../../src/api/client.ts'
import type { Calls } from '../../src/wire/proto/starling.ts'

/** The read-only API calls. */
type Reading = 'Status' | 'Claims' | 'Routes' | 'Leases' | 'Peers'

interface Spare {
  readonly api: ApiClient
  readonly closing: NodeJS.Timeout
}

/**
 * How long an idle connection stays open. It exceeds the polling interval, so that the next poll can reuse the
 * connection.
 */
const keptMs = 1_000
/**
 * Idle API connections to agents. They are keyed by the agent's pid, so that none is reused after the agent restarts.
 */
const spares = new Map<number, Spare>()

/** Makes an API call like `host.ask`, but reuses the connection. */
export async function queryAgent<Name extends Reading>(
  host: LabHost,
  name: Name,
  request: Partial<Calls[Name][0]> = {},
  timeoutMs = 10_000,
): Promise<Calls[Name][1]> {
  const pid = host.agentPid
  if (pid === undefined) return host.ask(name, request, timeoutMs)
  const api = take(pid) ?? (await connectApi(host.socket))
  try {
    const answer = await api.call(name, request as Calls[Name][0], timeoutMs)
    if ('problems' in answer) for (const { code } of answer.problems) recordSeenLogCode(code)
    take(pid)?.close()
    spares.set(pid, { api, closing: setTimeout(() => take(pid)?.close(), keptMs).unref() })
    return answer
  } catch (error) {
    api.close()
    throw error
  }
}

function take(pid: number): ApiClient | undefined {
  const spare = spares.get(pid)
  spares.delete(pid)
  clearTimeout(spare?.closing)
  return spare?.api
}
