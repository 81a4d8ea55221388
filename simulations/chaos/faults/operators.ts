/** Faults in which an operator runs valid commands at awkward times. */

import { setTimeout as sleep } from 'node:timers/promises'
import { repeatInBackground } from '../../lab/poll.ts'
import { type FaultInjector, FaultNotApplicable, throwAgentUnresponsive } from './fault.ts'

const callTimeoutMs = 5_000

export const announcePrefixesRepeatedly: FaultInjector = async ({ host }) => {
  let count = 0
  const stop = repeatInBackground(async (turn) => {
    const prefix = `10.200.${turn & 255}.0/24`
    await host
      .withApi(async (api) => {
        await api.call('Announce', { prefix }, callTimeoutMs)
        await api.call('Withdraw', { prefix }, callTimeoutMs)
        count += 1
      })
      .catch(() => sleep(100))
  }, 0)
  return () => stop().then(() => ({ what: 'prefixes announced and withdrawn', count }))
}

/** Asks another host's agent to evict this host's node. The agent must refuse, because the node is still running. */
export const tryToEvictRunningNode: FaultInjector = async ({ cluster, host }) => {
  const other = cluster.hosts[(host.number + 1) % cluster.hosts.length]
  if (!other) throw new FaultNotApplicable('there is no other host')
  const { node } = await host.callApi('Status', {}, callTimeoutMs).catch(throwAgentUnresponsive)
  const isReached = await other
    .callApi('Peers', {}, callTimeoutMs)
    .then(({ peers }) => peers.some((peer) => peer.node === node && peer.connected))
    .catch(() => false)
  // Skip the fault if `other` is not connected to `host`. The fault expects `other` to refuse to evict `host`, but
  // evicting an unreachable host is allowed.
  if (!isReached) throw new FaultNotApplicable('the other host does not reach it')
  const isRefused = await other
    .callApi('Evict', { node }, callTimeoutMs)
    .then(() => false)
    .catch(() => true)
  return async () => ({ what: 'refusals', count: isRefused ? 1 : 0 })
}

/** A non-default metric, which forces the agent to rewrite every route. */
const nonDefaultMetric = 77

export const changeRouteMetricSetting: FaultInjector = async ({ cluster, host }) => {
  await cluster.change(host, { environment: { STARLING_METRIC: `${nonDefaultMetric}` } })
  await host.waitForConvergence()
  const changed = (await host.routes()).filter(({ metric }) => metric === nonDefaultMetric)
  return async () => {
    await cluster.change(host, {})
    return { what: 'routes of another metric', count: changed.length }
  }
}

/**
 * Tells the agent to remove its routes from the kernel. The agent does not reinstall them until the repair requests a
 * resync.
 */
export const askAgentToPurgeRoutes: FaultInjector = async ({ host }) => {
  const count = (await host.routes()).length
  await host.callApi('Purge', {}, callTimeoutMs).catch(throwAgentUnresponsive)
  const left = (await host.routes()).length
  return async () => {
    // Make the agent reinstall the routes that `Purge` removed. The call is redundant if the agent has restarted in
    // the meantime, because it also installs its routes at startup.
    await host.callApi('Resync', {}, callTimeoutMs)
    return { what: 'routes that were purged', count: count - left }
  }
}
