/** The resource for the one interface that wraps packets for hosts behind routers. */

import type { Context } from '../context.ts'
import type { Millis } from '../rng.ts'
import type { Resource } from './reconciler.ts'
import { isObserved } from './reconciler.ts'
import type { Resources } from './resources.ts'
import type { Router } from './router.ts'

/** How long the device stays unused, so that a flapping host does not make it come and go. */
const lingerMs = 5_000

export function tunnelResource(context: Context, router: Router): Resource<Resources['tunnel']> {
  const { tunnel } = context.config
  const { tunnels } = router
  let unusedSince: Millis | undefined
  return {
    backoff: { minMs: 1_000, maxMs: 60_000 },
    needs: ['guard'],
    desired() {
      if (!tunnel || router.mode === 'purged') return undefined
      if (tunnels.isUsed || !tunnels.link) unusedSince = undefined
      if (!tunnels.isUsed && !tunnels.link) return undefined
      if (!router.knowsPaths) return 'undecided'
      if (tunnels.isUsed) return { port: tunnel.port, isOverIpv6: tunnels.isOverIpv6 }
      unusedSince ??= context.now
      if (context.now >= unusedSince + lingerMs) return undefined
      context.dueBy('resources', unusedSince + lingerMs)
      return 'undecided'
    },
    // With tunnels off, only the adapter knows the name of a device that an earlier run left.
    ...(tunnel && {
      isInKernel: (desired, observed) =>
        desired ? tunnels.link?.up === true && isObserved(desired, observed) : !tunnels.link,
    }),
    problem: ({ error }) => ({ code: 'tunnel-failed', error }),
  }
}
