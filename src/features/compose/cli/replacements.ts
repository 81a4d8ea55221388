/**
 * Updates the containers of a stack file in Swarm's order. Compose creates a successor, stops and removes the old
 * container, renames the successor, and starts it. The three steps in the middle are put off, so that Compose still
 * prepares and starts each container itself. Until the end, the successor's name begins with the old container's id.
 */

import { execFile } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../cli/session.ts'
import {
  createDockerClient,
  type DockerClient,
  ignoreNotFound,
} from '../../docker/docker-client.ts'
import { labelReadersFor } from '../core/list.ts'
import { replicasOf, type Service } from '../core/plan/project.ts'
import { updatePolicyOf } from '../core/plan/stack.ts'
import {
  composeLabelOf,
  type ListedContainer,
  listContainers,
  projectFilterOf,
  serviceOf,
} from '../list-containers.ts'
import { awaitReadiness } from './await-readiness.ts'
import type { ContainerAction } from './docker-proxy.ts'
import type { Findings } from './findings.ts'
import { printNotice } from './notice.ts'

interface Replacement {
  readonly service: string
  /** The ids of the two containers. */
  readonly old: string
  readonly next: string
  readonly name: string
  /** The query of Compose's request to stop the old container. */
  stopQuery?: string
  /** Set once the successor is being started. */
  outcome?: Promise<void>
  /** True once one of the two containers has gone. An attached Compose may run long after that. */
  isOver?: boolean
}

export const successorName = /^\/?([0-9a-f]{12})_(.*)/

/**
 * An answer of the resolver is valid for one second. Traefik holds a change back for up to two, and then generates an
 * RSA key for its default certificate, which takes seconds on a small or busy host.
 */
export const drainMsOf = ({ labels }: Service): number =>
  labelReadersFor(labels).includes('traefik') ? 6_000 : 1_500
/** If the command is killed, the old container gets connections again this much later. */
export const drainMarginMs = 30_000
/** Stopping a container takes as long as its file allows. */
const timeoutMs = 2 ** 31 - 1

export class Replacements {
  readonly #found: Findings
  readonly #engine: DockerClient
  #all: Replacement[] = []
  #started: Replacement[] = []

  constructor(found: Findings) {
    this.#found = found
    this.#engine = createDockerClient(`unix://${found.host.dockerSocket}`, timeoutMs)
  }

  /** Returns the running container that a new one of this name replaces, if its service is updated in Swarm's order. */
  async findPredecessor(service: string, name: string): Promise<ListedContainer | undefined> {
    const [, id] = successorName.exec(name) ?? []
    if (!id || !this.#serviceOf(service).stack?.isBalanced) return undefined
    return (await listContainers(this.#engine, { id: [id], status: ['running'] }))[0]
  }

  add(replacement: Replacement): void {
    this.#all.push(replacement)
    this.#started = this.#started.filter(({ isOver }) => !isOver)
  }

  /** True if Compose believes that it has removed the container. */
  readonly hides = (id: string): boolean =>
    this.#all.some(({ old, stopQuery, isOver }) => old === id && stopQuery !== undefined && !isOver)

  /** `send` passes Compose's request on, and resolves with false if Docker has refused it. */
  async intercept({ verb, id, query }: ContainerAction, send: () => Promise<boolean>) {
    const role = verb === 'stop' || verb === 'remove' ? 'old' : 'next'
    const replacement = this.#all
      .filter(({ isOver }) => !isOver)
      .find(
        (each) =>
          each[role] === id || (role === 'next' && id === `${each.old.slice(0, 12)}_${each.name}`),
      )
    if (!replacement || (verb === 'start' && replacement.outcome)) return void (await send())
    if (role === 'old') replacement.stopQuery ??= verb === 'stop' ? query : ''
    if (verb !== 'start') return
    const starting = this.#start(replacement, send)
    this.#follow(replacement, starting)
    await starting
  }

  /** Ends the replacements that an interrupted command has left. */
  async resume(services: readonly string[]): Promise<void> {
    const { containers } = this.#found.docker
    for (const container of containers) {
      const [, id, name = ''] = successorName.exec(container.Names[0] ?? '') ?? []
      const service = serviceOf(container)
      if (!id || !services.includes(service) || !this.#serviceOf(service).stack?.isBalanced)
        continue
      // A name alone proves nothing, because the file may have chosen it.
      if (composeLabelOf(container, 'replace') === undefined) continue
      const old = containers.find(
        (each) => each.Id.startsWith(id) && serviceOf(each) === service,
      )?.Id
      const replacement = { service, old: old ?? id, next: container.Id, name }
      if (!old) await this.#rename(replacement)
      else this.add(replacement)
      if (old && container.State === 'running') this.#follow(replacement, Promise.resolve(true))
    }
    // The command goes on after a failure, because its file may correct the service.
    await this.finish().catch((thrown) => {
      if (!(thrown instanceof CommandError)) throw thrown
      printNotice(thrown.message)
    })
  }

  /** Waits for the replacements under way, and undoes those whose successor Compose has not started. */
  async finish(): Promise<void> {
    const results = await Promise.allSettled(
      this.#all.map((each) => each.outcome ?? this.#undo(each)),
    )
    this.#all = []
    this.#started = []
    const failure = results.find((each) => each.status === 'rejected')
    if (failure) throw failure.reason
  }

  async #start(replacement: Replacement, send: () => Promise<boolean>): Promise<boolean> {
    const { compose, placements } = this.#found
    const service = this.#serviceOf(replacement.service)
    const { startsFirst, parallelism, delayMs } = updatePolicyOf(service)
    const pause = (ms: number) => sleep(ms, 0, { signal: compose.interruption }).catch(() => 0)
    const earlier = this.#started.filter((each) => each.service === replacement.service)
    if (parallelism > 0) await earlier.at(-parallelism)?.outcome?.then(() => pause(delayMs))
    await this.#assertOthersReady(replacement)
    const hasPeers =
      replicasOf(service) > 1 ||
      placements.some((each) => each.service === replacement.service && !each.own)
    if (!startsFirst && hasPeers) {
      await this.#drain(replacement, drainMarginMs)
      await pause(drainMsOf(service))
    }
    compose.interruption.throwIfAborted()
    if (!startsFirst) await this.#stopOld(replacement)
    return send()
  }

  /** An earlier command may have brought the same bad version to another replica. */
  async #assertOthersReady({ service, name }: Replacement): Promise<void> {
    const { project, host } = this.#found
    const isSettled = ({ Id, State }: ListedContainer) =>
      State !== 'created' && !this.#all.some(({ old, next }) => Id === old || Id === next)
    const filters = projectFilterOf(project.name, `service=${service}`, 'oneoff=False')
    const expected = { filters, pick: isSettled, restartingMs: 0 }
    const unready = await awaitReadiness(this.#found, {
      ...expected,
      completionOf: () => 'allowed',
    })
    if (!unready) return
    const text = `another replica on ${host.name} ${unready.state}, so the old ${name} stays: correct the service, and run the command again`
    throw new CommandError('compose-unhealthy', text)
  }

  #follow(replacement: Replacement, starting: Promise<boolean>): void {
    const service = this.#serviceOf(replacement.service)
    const { startsFirst, rollsBack, monitorMs } = updatePolicyOf(service)
    const judge = async () => {
      if (!(await starting)) throw this.#failure(replacement, 'does not start', 'stays')
      const unready = await this.#watch(replacement, startsFirst ? 0 : monitorMs)
      if (unready || !startsFirst) return unready
      const steadyMs = Math.max(monitorMs, drainMsOf(service))
      await this.#drain(replacement, steadyMs + drainMarginMs)
      return this.#watch(replacement, steadyMs)
    }
    const conclude = async (state: string | undefined) => {
      const keepsOld = state !== undefined && (startsFirst || rollsBack)
      if (keepsOld) await this.#printLogs(replacement)
      await (keepsOld ? this.#undo(replacement) : this.#complete(replacement))
      if (state) throw this.#failure(replacement, state, keepsOld ? 'stays' : 'has gone')
    }
    replacement.outcome = judge().then(conclude, async (thrown) => {
      await this.#undo(replacement)
      throw thrown
    })
    const end = () => Object.assign(replacement, { isOver: true })
    // `finish` reports a failure.
    replacement.outcome.then(end, end)
    this.#started.push(replacement)
  }

  async #watch({ next }: Replacement, steadyMs: number): Promise<string | undefined> {
    const expected = { filters: { id: [next] }, restartingMs: 0, steadyMs }
    const unready = await awaitReadiness(this.#found, {
      ...expected,
      completionOf: () => 'failure',
    })
    const exists = (await listContainers(this.#engine, { id: [next] })).length > 0
    return exists ? unready?.state : 'was removed'
  }

  async #complete(replacement: Replacement): Promise<void> {
    await this.#stopOld(replacement)
    await ignoreNotFound(this.#engine.call('DELETE', `/containers/${replacement.old}?force=1`))
    await this.#rename(replacement)
  }

  async #rename({ next, name }: Replacement): Promise<void> {
    await this.#engine.call('POST', `/containers/${next}/rename?${new URLSearchParams({ name })}`)
  }

  async #undo(replacement: Replacement): Promise<void> {
    const { old, next } = replacement
    // Somebody may have removed the old container meanwhile, and the successor then has the only anonymous volumes.
    if ((await listContainers(this.#engine, { id: [old] })).length === 0)
      return void (await ignoreNotFound(this.#rename(replacement)))
    // The drain also expires, so an agent that is down must not keep the old container from starting.
    await this.#drain(replacement, 0).catch(() => undefined)
    await ignoreNotFound(this.#engine.call('POST', `/containers/${next}/stop`))
    await ignoreNotFound(this.#engine.call('DELETE', `/containers/${next}?force=1`))
    await this.#engine.startContainer(old)
  }

  #stopOld({ old, stopQuery = '' }: Replacement): Promise<unknown> {
    return ignoreNotFound(this.#engine.call('POST', `/containers/${old}/stop${stopQuery}`))
  }

  #drain({ old }: Replacement, durationMs: number): Promise<void> {
    const { agent, project } = this.#found
    return agent.assign({ project: project.name, drain: { containers: [old], durationMs } })
  }

  /** Prints the end of the successor's log, which is lost when the container is removed. */
  #printLogs({ next, name }: Replacement): Promise<void> {
    const words = [`--host=unix://${this.#found.host.dockerSocket}`, 'logs', '--tail=10', next]
    return new Promise((resolve) =>
      execFile('docker', words, (_, output, errors) => {
        for (const line of (output + errors).match(/.+/g) ?? []) printNotice(`${name} | ${line}`)
        resolve()
      }),
    )
  }

  #failure({ name }: Replacement, state: string, fate: string): CommandError {
    const text = `the new ${name} on ${this.#found.host.name} ${state}, and the old one ${fate}: correct the service, and run the command again`
    return new CommandError('compose-unhealthy', text)
  }

  #serviceOf(name: string): Service {
    return this.#found.project.services.get(name) ?? {}
  }
}
