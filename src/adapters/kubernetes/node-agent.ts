/** Does a running agent's work in Kubernetes: passes on the Nodes, marks its own, and checks what Services need. */

import { readFile } from 'node:fs/promises'
import { type Backoff, backoffMs } from '../../core/backoff.ts'
import type { ListedHost, Trouble } from '../../core/event.ts'
import type { Family } from '../../core/ip/address.ts'
import { type Clock, repeat } from '../../ports/clock.ts'
import { codeOf } from '../../ports/thrown.ts'
import { troubleReporter } from '../../ports/trouble-reporter.ts'
import { ApiServer } from './api-server.ts'
import { Nodes, networkIsUp } from './nodes.ts'

export interface NodeAgentOptions {
  readonly name: string
  readonly families: readonly Family[]
  readonly clock: Clock
  /** True once Pods can get addresses. */
  readonly serves: () => boolean
  readonly listed: (hosts: readonly ListedHost[]) => void
  readonly tell: (trouble: Trouble) => void
}

/** Does one round, and returns the pause before the next, in ms. */
type Task = () => Promise<number>

/** A thousand agents must not overrun a server that has just returned. */
const backoff: Backoff = { minMs: 1_000, maxMs: 30_000 }
/** Fewer failures in a row are no problem, because API servers restart. */
const failuresMin = 4
const coalesceMs = 100

export function startNodeAgent(options: NodeAgentOptions): { close(): Promise<void> } {
  const stop = new AbortController()
  const server = new ApiServer(stop.signal)
  const nodes = new Nodes(server)
  const tasks = [
    followNodes(nodes, options),
    markNode(server, nodes, options),
    ...options.families.map((family) => checkBridgeNetfilter(family, options.tell)),
  ].map((task) => repeat(options.clock, task))
  return {
    async close() {
      stop.abort()
      await Promise.all(tasks.map((task) => task.stop()))
    },
  }
}

function followNodes(nodes: Nodes, { clock, listed, tell }: NodeAgentOptions): Task {
  let isDue = false
  const changed = (): void => {
    if (isDue) return
    isDue = true
    clock.schedule(clock.now() + coalesceMs, () => {
      isDue = false
      listed(nodes.all)
    })
  }
  return retried('read Nodes', tell, (works) => nodes.follow({ changed, works }))
}

/** Cloud providers set NetworkUnavailable, which keeps Pods away. Other agents read the mark to choose their seeds. */
function markNode(server: ApiServer, nodes: Nodes, { name, serves, tell }: NodeAgentOptions): Task {
  return retried('clear NetworkUnavailable', tell, async (works) => {
    const own = nodes.named(name)
    if (own && !own.isMarked && serves()) {
      const now = new Date().toISOString()
      const message = 'starling gives Pods addresses and routes'
      const conditions = [
        { ...networkIsUp, message, lastHeartbeatTime: now, lastTransitionTime: now },
      ]
      await server.patch(`nodes/${own.fullName}/status`, { status: { conditions } })
    }
    works()
  })
}

function retried(
  subject: string,
  tell: NodeAgentOptions['tell'],
  attempt: (works: () => void) => Promise<void>,
): Task {
  const report = troubleReporter(tell, { code: 'kubernetes-failed', subject })
  let failures = 0
  const works = (): void => {
    failures = 0
    report(undefined)
  }
  return async () => {
    await attempt(works).catch((thrown) => {
      failures += 1
      if (failures >= failuresMin) report(thrown)
    })
    return backoffMs(backoff, failures, Math.random)
  }
}

function checkBridgeNetfilter(family: Family, tell: NodeAgentOptions['tell']): Task {
  const subject = `net.bridge.bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`
  const report = troubleReporter(tell, { code: 'bridge-netfilter-off', subject })
  return async () => {
    const value = await readFile(`/proc/sys/${subject.replaceAll('.', '/')}`, 'utf8').catch(codeOf)
    if (value === 'ENOENT') report('br_netfilter is not loaded')
    else report(value.trim() === '0' ? `${subject} is 0` : undefined)
    return 5_000
  }
}
