/** Reads from an agent over a connection that stays open between polls. A new one costs both ends 30 ms of CPU time. */

import type { LabHost } from '../../simulations/lab/host.ts'
import { sawCode } from '../../simulations/lab/seen-codes.ts'
import { type ApiClient, connectApi } from '../../src/api/client.ts'
import type { Calls } from '../../src/wire/proto/starling.ts'

/** These calls change nothing. */
type Reading = 'Status' | 'Claims' | 'Routes' | 'Leases' | 'Peers'

interface Spare {
  readonly api: ApiClient
  readonly closing: NodeJS.Timeout
}

/** Longer than the pause between two polls. */
const keptMs = 1_000
/** By the agent's process id, so that no connection is used with the next agent. */
const spares = new Map<number, Spare>()

/** Resolves and rejects like `host.ask`. */
export async function inquire<Name extends Reading>(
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
    if ('problems' in answer) for (const { code } of answer.problems) sawCode(code)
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
