/** Creates hosts with agents for a benchmark, and observes their kernels with a separate process. */

import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { setTimeout as pause } from 'node:timers/promises'
import { compileCacheDirectory } from '../simulations/lab/agent-host.ts'
import { hasCCompiler } from '../simulations/lab/compiler.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { ip, namespacesWithPrefix } from '../simulations/lab/iproute.ts'
import { Lab } from '../simulations/lab/lab.ts'
import {
  monotonicNow,
  type ObservedRouteChange,
  RouteObserver,
} from '../simulations/lab/observer.ts'

export const sources = new URL('../src/starling.ts', import.meta.url).pathname
const bundle = new URL('../dist/starling.js', import.meta.url).pathname
/** Undefined before `npm run build`. */
export const built = existsSync(bundle) ? bundle : undefined
/** Prefers the built program, which users run. */
export const program = built ?? sources

const labName = 'starling-bench'
/** starling's route protocol number. */
export const owned = 83

export interface Cluster {
  readonly lab: Lab
  readonly hosts: readonly LabHost[]
  readonly observer: RouteObserver
}

export const noObserver = 'no C compiler here, so nobody can stamp what kernels do: npm run setup'

/** Provides hosts without agents to `use`. Returns undefined if the observer cannot be compiled. */
export async function withCluster<T>(
  count: number,
  use: (cluster: Cluster) => Promise<T>,
): Promise<T | undefined> {
  if (!hasCCompiler()) return undefined
  await sweep()
  const lab = new Lab({ name: `${labName}-${process.pid}` })
  let observer: RouteObserver | undefined
  try {
    await lab.up()
    for (let index = 0; index < count; index += 1) await lab.addHost()
    observer = await RouteObserver.start(lab.hosts.map(({ namespace }) => namespace))
    return await use({ lab, hosts: lab.hosts, observer })
  } catch (error) {
    for (const host of lab.hosts) console.error(host.logTail(20))
    throw error
  } finally {
    // Must stop before the lab, which ends every process in its namespaces.
    await observer?.stop()
    await lab.down()
  }
}

/** Removes the remains of killed runs, but not those of running ones. */
async function sweep(): Promise<void> {
  const left = await namespacesWithPrefix(`${labName}-`)
  const owners = new Set(left.map((name) => Number(name.slice(labName.length + 1).split('-')[0])))
  for (const owner of owners) {
    if (!existsSync(`/proc/${owner}`)) await new Lab({ name: `${labName}-${owner}` }).down()
  }
}

/** The settings that `starling up` writes for the firewall. Names have benchmarks of their own. */
export const firewallOfUp = ['--masquerade', '--open-forward', '--allow-from', 'none']

/** Three seeds, as the manual recommends. */
export const seedOptions = (hosts: readonly LabHost[]): string[] =>
  hosts.slice(0, 3).flatMap(({ address }) => ['--seed', address])

/** Starts all agents at once. Resolves when every kernel has a route to every other host's subnet. */
export async function startAgents(
  { hosts, observer }: Cluster,
  which: string,
  options: readonly string[] = [],
): Promise<{ readonly startedAt: number; readonly completeAt: number }> {
  const wanted = { places: hosts.length, routes: hosts.length - 1, protocol: owned }
  const complete = completion(observer, wanted)
  const startedAt = monotonicNow()
  for (const host of hosts)
    await host.startAgent([...seedOptions(hosts), ...firewallOfUp, ...options], which)
  const ended = Promise.race(hosts.map((host) => agentEnded(host)))
  return { startedAt, completeAt: await Promise.race([complete, ended]) }
}

export const subnetOf = async (host: LabHost): Promise<string> =>
  (await host.callApi('Status')).claims[0]?.prefix ?? ''

/** After this time an agent has saved its compiled code. */
export const keptMs = 6_000

/** Replaces the kept code by that of agents that have joined a cluster, whatever ran before. */
export async function warmUp(which: string): Promise<void> {
  await rm(compileCacheDirectory, { recursive: true, force: true })
  await withCluster(3, (cluster) =>
    Promise.all([startAgents(cluster, which), pause(keptMs + 1_000)]),
  )
}

/** Never resolves, because agents that are killed at the end of the lab do not matter. */
async function agentEnded(host: LabHost): Promise<never> {
  const line = await host.waitForLogLine('its end', ({ level }) => level === 'exit', {
    timeoutMs: patienceMs,
  })
  throw new Error(`${host.name}: ${line.msg}`)
}

/** Stops the agents and deletes their state, but not their compiled code, so that the next start is a first one. */
export async function wipe({ hosts }: Pick<Cluster, 'hosts'>): Promise<void> {
  await Promise.all(hosts.map((host) => host.stopAgent()))
  await Promise.all(hosts.map(({ directory }) => rm(directory, { recursive: true, force: true })))
  for (const host of hosts) {
    await ip(`-n ${host.namespace} route flush proto ${owned}`)
    await removeBridge(host)
    host.logLines.length = 0
  }
}

/** The bridge is missing if the agent was killed early. */
export async function removeBridge({ namespace }: LabHost): Promise<void> {
  const links = await ip(`-n ${namespace} -o link show type bridge`)
  if (links !== '') await ip(`-n ${namespace} link del starling0`)
}

/** No change for this long means that competing claims have settled. */
const quietMs = 1_500
const patienceMs = 120_000

/** Resolves with the time when the last of `places` kernels got the last of its `routes`. */
export function completion(
  observer: Pick<RouteObserver, 'listen'>,
  { places, routes, protocol: wanted }: { places: number; routes: number; protocol: number },
): Promise<number> {
  // A second route with the next metric covers each change of a route.
  const tables = Array.from({ length: places }, () => new Map<string, Set<number>>())
  return new Promise((resolve, reject) => {
    let quiet: NodeJS.Timeout | undefined
    const end = (how: () => void) => {
      stop()
      clearTimeout(quiet)
      clearTimeout(patience)
      how()
    }
    const patience = setTimeout(
      () => end(() => reject(new Error(`no complete kernels: ${tables.map(({ size }) => size)}`))),
      patienceMs,
    )
    const stop = observer.listen(({ namespaceIndex, type, destination, metric, protocol, at }) => {
      const table = tables[namespaceIndex]
      if (protocol !== wanted || !table) return
      const metrics = table.get(destination) ?? new Set()
      if (type === 'added') table.set(destination, metrics.add(metric))
      else if (metrics.delete(metric) && metrics.size === 0) table.delete(destination)
      clearTimeout(quiet)
      if (tables.every(({ size }) => size === routes)) {
        quiet = setTimeout(() => end(() => resolve(at)), quietMs)
      }
    })
  })
}

/** Resolves once `places` kernels reported this change, with the time of each. */
export function everywhere(
  observer: RouteObserver,
  {
    type,
    destination,
    places,
    protocol = owned,
  }: Pick<ObservedRouteChange, 'type' | 'destination'> & { places: number; protocol?: number },
): Promise<ReadonlyMap<number, number>> {
  const seen = new Map<number, number>()
  return new Promise((resolve, reject) => {
    const stop = observer.listen((change) => {
      if (change.type !== type || change.destination !== destination) return
      if (change.protocol !== protocol) return
      seen.set(change.namespaceIndex, change.at)
      if (seen.size < places) return
      stop()
      clearTimeout(patience)
      resolve(seen)
    })
    const patience = setTimeout(() => {
      stop()
      reject(new Error(`${destination} was ${type} in ${seen.size} of ${places} kernels`))
    }, 10_000)
  })
}
