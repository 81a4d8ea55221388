/** Waits for convergence and makes the agent compare digests meanwhile. */

import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'

/**
 * Returns a function that waits until the agent converges, the timeout expires or `signal` aborts. Concurrent waits
 * share their digest probes.
 */
export function createConvergenceWaiter(operator: AgentControl, clock: Clock) {
  const probe = limitedProbe(operator, clock)
  return (timeoutMs: number, signal: AbortSignal): Promise<void> =>
    new Promise((resolve) => {
      const endsAt = clock.now() + timeoutMs
      let cancelTick = (): void => {}
      let tickAt = Number.POSITIVE_INFINITY
      const tickIn = (delayMs: number): void => {
        const at = Math.min(clock.now() + delayMs, endsAt)
        if (at >= tickAt) return
        cancelTick()
        tickAt = at
        cancelTick = clock.schedule(at, tick)
      }
      const tick = (): void => {
        tickAt = Number.POSITIVE_INFINITY
        if (operator.view().convergence.converged || clock.now() >= endsAt) return finish()
        probe()
        tickIn(probeEveryMs)
      }
      const finish = (): void => {
        cancelTick()
        unwatch()
        signal.removeEventListener('abort', finish)
        resolve()
      }
      // Check only once per burst of notes, because reading the view is expensive in a large cluster.
      const unwatch = operator.watch(() => tickIn(noteDelayMs))
      signal.addEventListener('abort', finish)
      if (signal.aborted) finish()
      else tick()
    })
}

const probeEveryMs = 250
const noteDelayMs = 20

/** Runs one probe at a time and at most one per interval, however many callers wait. */
function limitedProbe(operator: AgentControl, clock: Clock): () => void {
  let lastAt = Number.NEGATIVE_INFINITY
  let running = false
  return () => {
    if (running || clock.now() - lastAt < probeEveryMs) return
    lastAt = clock.now()
    running = true
    void operator.command({ type: 'probe' }).finally(() => {
      running = false
    })
  }
}
