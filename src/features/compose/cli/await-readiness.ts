/** Waits until containers are ready, by their host's Docker. */

import { setTimeout as sleep } from 'node:timers/promises'
import { stateOf } from '../container-tracker.ts'
import { type ListedContainer, listContainers } from '../list-containers.ts'
import type { Findings } from './findings.ts'

export interface Expectation {
  readonly filters: Parameters<typeof listContainers>[1]
  /** Chooses among the containers that the filters list. */
  pick?(container: ListedContainer): boolean
  /** How long a container may keep restarting, as one does until a service that it needs is up. */
  readonly restartingMs: number
  /** How long it must stay ready. */
  readonly steadyMs?: number
  /** Says whether a container must, may or must not end with exit code 0. */
  completionOf(container: ListedContainer): 'required' | 'allowed' | 'failure'
}

export interface Unready {
  readonly container: ListedContainer
  /** Continues a sentence about the container. */
  readonly state: string
}

const pollMs = 100

/** Resolves with the first container that has failed, if any. */
export async function awaitReadiness(
  { host: { engine }, compose: { interruption }, timeoutMs }: Findings,
  { filters, pick = () => true, restartingMs, steadyMs = 0, completionOf }: Expectation,
): Promise<Unready | undefined> {
  const startedAt = performance.now()
  for (let readyAt = Infinity; ; await sleep(pollMs)) {
    interruption.throwIfAborted()
    const containers = (await listContainers(engine, filters)).filter(pick)
    const now = performance.now()
    const waiting = containers.filter((each) => !isReady(each, completionOf(each)))
    const container = waiting.find((each) => {
      const state = stateOf(each)
      if (state === 'restarting') return now - startedAt >= restartingMs
      return !['starting', 'running', 'healthy'].includes(state) || now - startedAt > timeoutMs
    })
    if (container) return { container, state: describe(container) }
    readyAt = waiting.length > 0 ? Infinity : Math.min(readyAt, now)
    if (now >= readyAt + steadyMs) return undefined
  }
}

function isReady(container: ListedContainer, completion: string): boolean {
  const state = stateOf(container)
  if (state === 'completed') return completion !== 'failure'
  // Without a health check, a container must at least outlast its start.
  const isUp = state === 'healthy' || (state === 'running' && !/less than/i.test(container.Status))
  return isUp && completion !== 'required'
}

function describe(container: ListedContainer): string {
  const [, exitCode] = /\((\d+)\)/.exec(container.Status) ?? []
  const state = stateOf(container)
  if (exitCode) return `has exited with code ${exitCode}`
  return state === 'unhealthy' || state === 'stopped' ? `is ${state}` : 'is not ready in time'
}
