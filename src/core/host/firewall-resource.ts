/** Turns the desired state of a group of starling's own firewall rules into a resource for the reconciler to apply. */

import type { Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { KernelResource } from './reconciler.ts'

/**
 * Minimum interval between firewall updates caused by changes on other nodes. It batches the updates, since a thousand
 * nodes may join at once.
 */
const firewallThrottleMs = 1_000

export interface FirewallDeps {
  readonly router: Router
  /** When this timer fires, the reconciler recomputes the desired firewall rules. */
  readonly recheck: Timer
  readonly survey: { untrackedFamilies(port: number): Family[] }
  /** The subnets in which this host's containers have addresses. */
  subnets(): readonly Prefix[]
  /**
   * The subnets from which this host assigns addresses to new containers. Unlike `subnets`, this excludes any that
   * another node has taken over.
   */
  activeSubnets(): readonly Prefix[]
  extraPrefixes(): readonly Prefix[]
}

/** Creates a resource for an nftables table. `desired` returns undefined if the table must not exist. */
export const nftTableResource = <State>(
  context: AgentContext,
  table: NftTableDefinition<State>,
  desired: KernelResource<State | undefined>['desired'],
): KernelResource<State | undefined> & { readonly table: NftTableDefinition } => ({
  ...firewallResource(context, table.part, desired),
  table,
})

export function firewallResource<T>(
  context: AgentContext,
  part: string,
  desired: KernelResource<T>['desired'],
): KernelResource<T> {
  return {
    backoff: { minMs: 1_000, maxMs: 60_000 },
    writeIntervalMsMin: 250,
    recheckMs: 30_000,
    desired,
    handleOutcome(_, { restored = [] }) {
      if (restored.length > 0) context.note({ code: 'firewall-restored', part })
    },
    problem: ({ error, isProgramMissing }) => ({
      code: 'firewall-failed',
      part,
      error,
      ...(isProgramMissing && { isProgramMissing }),
    }),
  }
}

interface CacheInputs {
  readonly localState: readonly unknown[]
  /**
   * A counter that increases on each relevant change to other nodes' state. It tells `createThrottledCache` that the
   * cached value needs recomputing.
   */
  readonly revision: number
  /** Counts those of the changes that may wait only `pauseMs`, if that is shorter than the throttle. */
  readonly urgent?: { readonly revision: number; readonly pauseMs: Millis }
}

/**
 * Caches a computed value. A change to `localState` recomputes the value immediately. A change to `revision`, which
 * tracks other nodes' state, recomputes it at most once per `throttleMs`. Throttling is off while a command is waiting
 * for the kernel to be updated.
 */
export function createThrottledCache<T>(
  context: AgentContext,
  recheck: Timer,
  throttleMs = firewallThrottleMs,
): (inputs: CacheInputs, compute: () => T) => T {
  let last: (CacheInputs & { readonly value: T; readonly computedAt: Millis }) | undefined
  return (inputs, compute) => {
    const isStale = inputs.revision !== last?.revision
    const { urgent } = inputs
    const isUrgent = urgent !== undefined && urgent.revision !== last?.urgent?.revision
    const dueAt =
      (last?.computedAt ?? 0) + Math.min(throttleMs, isUrgent ? urgent.pauseMs : throttleMs)
    const isDue = context.isKernelAwaited || context.now >= dueAt
    if (!last || !isDeepEqual(inputs.localState, last.localState) || (isStale && isDue)) {
      const fresh = compute()
      // Keep the old object if the new one is equal. The reconciler compares this value very often, and comparing an
      // object with itself is instant.
      const value = last && isDeepEqual(last.value, fresh) ? last.value : fresh
      last = { ...inputs, value, computedAt: context.now }
    } else if (isStale) recheck.dueBy(dueAt)
    return last.value
  }
}
