/** Waits until all checks of a cluster succeed, or reports which do not. */

import { checkClusterInvariants } from '../lab/checkers.ts'
import type { ObservedHost } from '../lab/observed.ts'
import { until } from '../lab/poll.ts'
import type { ComposeHost } from './compose-host.ts'

/** The time limit for convergence. It allows for an eviction, which gives the evicted node a minute to object. */
const convergeTimeoutMs = 90_000

export function waitUntilSettled(hosts: readonly ComposeHost[]): Promise<readonly ObservedHost[]> {
  let failures: readonly string[] = []
  const check = async (): Promise<readonly ObservedHost[] | false> => {
    // Check the kernels first, because querying an agent is more expensive.
    for (const host of hosts) {
      const { length } = await host.routes().catch(() => [])
      failures = [`${host.name}: its kernel has ${length} routes`]
      if (length < hosts.length - 1) return false
    }
    const found = await checkClusterInvariants(hosts)
    failures = found.wrong
    return failures.length === 0 && found.observed
  }
  return until(() => `the hosts settle:\n  ${failures.join('\n  ')}`, check, convergeTimeoutMs)
}
