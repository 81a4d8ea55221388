/** Keeps an agent writing to its disk, by allocating and releasing address leases in a loop. */

import { repeatInBackground } from '../../lab/poll.ts'
import type { ChaosHost } from '../chaos-host.ts'

const churnIntervalMs = 250
const leaseCallTimeoutMs = 2_000

/**
 * Repeatedly allocates and releases a lease, which forces disk writes. `stop` resolves with the number of failed
 * attempts.
 */
export function startLeaseChurn(host: ChaosHost): { stop(): Promise<number> } {
  let refused = 0
  const stop = repeatInBackground(async (turn) => {
    await grantAndReleaseLease(host, `write-${turn}`, leaseCallTimeoutMs).catch(() => {
      refused += 1
    })
  }, churnIntervalMs)
  return { stop: () => stop().then(() => refused) }
}

/** Grants a lease and releases it. Resolves with the time of the grant on the agent's clock. */
export async function grantAndReleaseLease(
  host: ChaosHost,
  id: string,
  timeoutMs?: number,
): Promise<string> {
  const { leases } = await host.callApi('AllocateLease', { id }, timeoutMs)
  await host.callApi('ReleaseLease', { id }, timeoutMs)
  return leases[0]?.since ?? ''
}
