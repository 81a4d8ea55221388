/** Does a running agent's work in Kubernetes: passes on the Nodes, marks its own, and checks what Services need. */

import { readFile } from 'node:fs/promises'
import type { ListedHost, ProblemReport } from '../../core/event.ts'
import type { Family } from '../../core/ip/address.ts'
import { type Clock, repeat } from '../../ports/clock.ts'
import { problemReporter } from '../../ports/problem-reporter.ts'
import { codeOf } from '../../ports/thrown.ts'
import { ApiServer } from './api-server.ts'
import { Nodes } from './nodes.ts'
import { Retries } from './retries.ts'

export interface NodeAgentOptions {
  readonly name: string
  readonly families: readonly Family[]
  readonly clock: Clock
  /** True once Pods can get addresses. */
  readonly serves: () => boolean
  readonly listed: (hosts: readonly ListedHost[]) => void
  readonly tell: (report: ProblemReport) => void
}

/** Does one round, and returns the pause before the next, in ms. */
type Task = () => Promise<number>

const coalesceMs = 100

export function startNodeAgent(options: NodeAgentOptions): { close(): Promise<void> } {
  const { clock, listed, tell, families } = options
  const stop = new AbortController()
  const changed = coalesced(clock, () => listed(nodes.hosts))
  const nodes: Nodes = new Nodes(new ApiServer(stop.signal), {
    clock,
    rng: Math.random,
    tell,
    changed,
  })
  const tasks = [
    () => nodes.follow(),
    markNode(nodes, options),
    ...families.map((family) => checkBridgeNetfilter(family, tell)),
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

/** Cloud providers set NetworkUnavailable, which keeps Pods away. Other agents read the mark to choose their seeds. */
function markNode(nodes: Nodes, { name, serves, tell }: NodeAgentOptions): Task {
  const retries = new Retries('clear NetworkUnavailable', tell, Math.random)
  return () => retries.attempt(() => nodes.mark(name, serves))
}

function checkBridgeNetfilter(family: Family, tell: NodeAgentOptions['tell']): Task {
  const subject = `net.bridge.bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`
  const report = problemReporter(tell, { code: 'bridge-netfilter-off', subject })
  return async () => {
    const value = await readFile(`/proc/sys/${subject.replaceAll('.', '/')}`, 'utf8').catch(codeOf)
    if (value === 'ENOENT') report('br_netfilter is not loaded')
    else report(value.trim() === '0' ? `${subject} is 0` : undefined)
    return 5_000
  }
}
