/**
 * The agent's Kubernetes tasks: reports the Nodes to the core, marks its own Node's network as ready, and checks the
 * sysctls that Services need.
 */

import { readFile } from 'node:fs/promises'
import { isFullyReady } from '../../core/addresses/readiness.ts'
import type { Family } from '../../core/ip/address.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { type Clock, runRepeatedly } from '../../ports/clock.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { KubernetesClient } from './kubernetes-client.ts'
import { KubernetesNodeTracker } from './kubernetes-node-tracker.ts'
import { KubernetesRetryBackoff } from './kubernetes-retry-backoff.ts'

/** Runs a periodic task once, and returns the delay until the next run in ms. */
type Task = () => Promise<number>

const coalesceMs = 100

export { fetchClusterWideSettings as prepare } from './cluster-wide-settings.ts'

export const coreConfigOverrides = { hasInventory: true }

export async function start(context: DaemonContext): Promise<RunningFeature> {
  const { config, clock, deliver, reportProblem } = context
  const stop = new AbortController()
  const onChange = coalesceCalls(clock, () => deliver({ type: 'hosts-listed', hosts: nodes.hosts }))
  const server = new KubernetesClient(stop.signal)
  const nodes: KubernetesNodeTracker = new KubernetesNodeTracker(server, {
    clock,
    rng: Math.random,
    reportProblem,
    onChange,
  })
  const tasks = [
    () => nodes.listAndWatch(),
    markNetworkReadyTask(nodes, context),
    ...config.pools.map(({ prefix }) => checkBridgeNetfilter(prefix.family, reportProblem)),
  ].map((task) => runRepeatedly(clock, task))
  return {
    async close() {
      stop.abort()
      await Promise.all(tasks.map((task) => task.stop()))
    },
  }
}

function coalesceCalls(clock: Clock, act: () => void): () => void {
  let isDue = false
  return () => {
    if (isDue) return
    isDue = true
    clock.schedule(clock.now() + coalesceMs, () => {
      isDue = false
      act()
    })
  }
}

/**
 * Clears this Node's NetworkUnavailable condition, which cloud providers set and which blocks scheduling. Other agents
 * also read the condition when choosing which Nodes to contact first.
 */
function markNetworkReadyTask(
  nodes: KubernetesNodeTracker,
  { config, agentControl, reportProblem }: DaemonContext,
): Task {
  const retries = new KubernetesRetryBackoff('clear NetworkUnavailable', reportProblem, Math.random)
  return () =>
    retries.attempt(() =>
      nodes.markNetworkReady(config.name, () => isFullyReady(agentControl.view())),
    )
}

function checkBridgeNetfilter(family: Family, reportProblem: DaemonContext['reportProblem']): Task {
  const subject = `net.bridge.bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`
  const report = createProblemReporter(reportProblem, { code: 'bridge-netfilter-off', subject })
  return async () => {
    const value = await readFile(`/proc/sys/${subject.replaceAll('.', '/')}`, 'utf8').catch(
      errorCodeOf,
    )
    if (value === 'ENOENT') report('br_netfilter is not loaded')
    else report(value.trim() === '0' ? `${subject} is 0` : undefined)
    return 5_000
  }
}
