/**
 * The agent's Kubernetes tasks: reports the Nodes to the core, marks its own Node's network as ready, and checks the
 * sysctls that Services need.
 */

import { readFile } from 'node:fs/promises'
import { servesAll } from '../../core/addresses/readiness.ts'
import type { Family } from '../../core/ip/address.ts'
import { listed } from '../../core/text/listed.ts'
import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import { type Clock, repeat } from '../../ports/clock.ts'
import { problemReporter } from '../../ports/problem-reporter.ts'
import { codeOf } from '../../ports/thrown.ts'
import { ApiServer } from './api-server.ts'
import { Nodes } from './nodes.ts'
import { Reflector } from './reflector.ts'
import { Retries } from './retries.ts'

/** Runs a periodic task once, and returns the delay until the next run in ms. */
type Task = () => Promise<number>

const coalesceMs = 100

export { fetchSharedSettings as prepare } from './shared-settings.ts'

export const core = { hasInventory: true }

export async function start(context: DaemonContext): Promise<Running> {
  const { config, clock, deliver, reportProblem } = context
  const stop = new AbortController()
  const changed = coalesced(clock, () => deliver({ type: 'hosts-listed', hosts: nodes.hosts }))
  const server = new ApiServer(stop.signal)
  const nodes: Nodes = new Nodes(server, {
    clock,
    rng: Math.random,
    reportProblem,
    changed,
  })
  const tasks = [
    () => nodes.follow(),
    markNode(nodes, context),
    ...checkPolicies(server, context),
    ...config.pools.map(({ prefix }) => checkBridgeNetfilter(prefix.family, reportProblem)),
  ].map((task) => repeat(clock, task))
  return {
    async close() {
      stop.abort()
      await Promise.all(tasks.map((task) => task.stop()))
    },
  }
}

function coalesced(clock: Clock, act: () => void): () => void {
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
 * Clears the Node's NetworkUnavailable condition, which cloud providers set and which blocks scheduling. Other agents
 * also use the condition to choose their seeds.
 */
function markNode(nodes: Nodes, { config, operator, reportProblem }: DaemonContext): Task {
  const retries = new Retries('clear NetworkUnavailable', reportProblem, Math.random)
  return () => retries.attempt(() => nodes.mark(config.name, () => servesAll(operator.view())))
}

/**
 * Warns about NetworkPolicies that nothing enforces, since Kubernetes accepts them silently. Skipped if `isolate` is
 * set explicitly.
 */
function checkPolicies(
  server: ApiServer,
  { settings, clock, reportProblem }: DaemonContext,
): Task[] {
  if (!settings.some(({ key, from }) => key === 'isolate' && from === 'default')) return []
  const report = problemReporter(reportProblem, {
    code: 'policies-ignored',
    subject: 'NetworkPolicies',
  })
  const path = '/apis/networking.k8s.io/v1/networkpolicies'
  const policies: Reflector<object, true> = new Reflector(
    server,
    { plural: 'NetworkPolicies', path, factsOf: () => true },
    {
      clock,
      rng: Math.random,
      // Ignore failures: older manifests do not permit this request, and routing does not need it.
      reportProblem: () => undefined,
      changed: () => report(listed([...policies.objects.keys()].sort())),
    },
  )
  return [() => policies.round()]
}

function checkBridgeNetfilter(family: Family, reportProblem: DaemonContext['reportProblem']): Task {
  const subject = `net.bridge.bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`
  const report = problemReporter(reportProblem, { code: 'bridge-netfilter-off', subject })
  return async () => {
    const value = await readFile(`/proc/sys/${subject.replaceAll('.', '/')}`, 'utf8').catch(codeOf)
    if (value === 'ENOENT') report('br_netfilter is not loaded')
    else report(value.trim() === '0' ? `${subject} is 0` : undefined)
    return 5_000
  }
}
