/** Collects the events of all agents. */

import type { ApiClient } from '../../src/api/client.ts'
import { monotonicNow } from '../lab/observer.ts'
import { repeatInBackground } from '../lab/poll.ts'
import type { ChaosCluster } from './chaos-cluster.ts'

/** The delay between attempts to subscribe to an agent's events. */
const resubscribeDelayMs = 200

/** Subscribes to the events of every agent. Returns a function that unsubscribes. */
export function startCollectingAgentEvents({ hosts, report }: ChaosCluster): () => Promise<void> {
  const ending = new AbortController()
  const stops = hosts.map((host) => {
    const watch = (api: ApiClient) =>
      api.watch(
        ending.signal,
        () => undefined,
        ({ code, level, message: text }) => {
          report({ type: 'event', host: host.number, atMs: monotonicNow(), code, level, text })
        },
      )
    // Resubscribe repeatedly, because the stream ends whenever the agent exits.
    return repeatInBackground(() => host.withApi(watch).catch(() => undefined), resubscribeDelayMs)
  })
  return async () => {
    ending.abort()
    await Promise.all(stops.map((stop) => stop()))
  }
}
