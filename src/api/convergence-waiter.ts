/**
 * Waits for the agent to converge. While waiting, prompts the agent to compare digests of the cluster state with its
 * peers.
 */

import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'

/**
 * Returns a function that waits until the agent converges, the timeout expires or `signal` aborts. While it waits, it
 * makes the agent compare state digests with its peers. Concurrent callers share these comparisons.
 */
export function createConvergenceWaiter(agentControl: AgentControl, clock: Clock) {
  const compareDigests = throttledDigestComparison(agentControl, clock)
  return (timeoutMs: number, signal: AbortSignal): Promise<void> =>
    new Promise((resolve) => {
      const endsAt = clock.now() + timeoutMs
      let cancelTick = (): void => {}
      let tickAt = Number.POSITIVE_INFINITY
      const scheduleTick = (delayMs: number): void => {
        const at = Math.min(clock.now() + delayMs, endsAt)
        if (at >= tickAt) return
        cancelTick()
        tickAt = at
        cancelTick = clock.schedule(at, tick)
      }
      const tick = (): void => {
        tickAt = Number.POSITIVE_INFINITY
        const startedAt = clock.now()
        if (agentControl.view().convergence.converged || clock.now() >= endsAt) return finish()
        // The last write to the kernel causes no event, so ask as often as a twentieth of the time allows.
        const affordableMs = Math.max(recheckDelayMs, 20 * (clock.now() - startedAt))
        compareDigests()
        scheduleTick(Math.min(affordableMs, digestComparisonIntervalMs))
      }
      const finish = (): void => {
        cancelTick()
        unwatch()
        signal.removeEventListener('abort', finish)
        resolve()
      }
      // Recheck convergence shortly after the agent logs an event. The delay merges a burst of events into one check,
      // because reading the agent's state is expensive in a large cluster.
      const unwatch = agentControl.watch(() => scheduleTick(recheckDelayMs))
      signal.addEventListener('abort', finish)
      if (signal.aborted) finish()
      else tick()
    })
}

const digestComparisonIntervalMs = 250
const recheckDelayMs = 20

/**
 * Returns a function that makes the agent compare state digests with its peers. However often it is called, comparisons
 * never overlap, and at most one starts per `digestComparisonIntervalMs`.
 */
function throttledDigestComparison(agentControl: AgentControl, clock: Clock): () => void {
  let lastAt = Number.NEGATIVE_INFINITY
  let running = false
  return () => {
    if (running || clock.now() - lastAt < digestComparisonIntervalMs) return
    lastAt = clock.now()
    running = true
    void agentControl.command({ type: 'probe' }).finally(() => {
      running = false
    })
  }
}
