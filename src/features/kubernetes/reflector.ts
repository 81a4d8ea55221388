/** Keeps a copy of all objects of one kind, by list and watch, as client-go's reflector does. */

import type { ObjectMeta } from 'kubernetes-types/meta/v1.d.ts'
import type { ProblemReport } from '../../core/event.ts'
import { isEqual } from '../../core/step/equal.ts'
import type { Millis, Rng } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { type ApiServer, answerMs, StatusError } from './api-server.ts'
import { Retries } from './retries.ts'

interface ApiObject {
  readonly metadata?: ObjectMeta
}

export interface Kind<T extends ApiObject, Facts> {
  /** For messages: `Nodes`. */
  readonly plural: string
  /** The collection of all namespaces: `/api/v1/nodes`. */
  readonly path: string
  /** Only these facts are kept, and only their changes are passed on. */
  readonly factsOf: (object: T) => Facts
}

export interface Reflected<Facts> {
  readonly facts: Facts
  /** The object's resource version. */
  readonly version: string
}

export interface ReflectorOptions<Facts> {
  readonly clock: Clock
  readonly rng: Rng
  readonly reportProblem: (report: ProblemReport) => void
  /** Called after each list, and when facts change. */
  readonly changed: () => void
  /** Called before `changed`, for each object that has come, changed or gone. */
  readonly each?: (key: string, after: Facts | undefined) => void
  /** Called before `changed`, for objects that a restore of etcd took away. Nobody deleted them. */
  readonly lost?: (objects: readonly Facts[]) => void
}

type Step =
  | 'watch'
  /** Ask whether the server has reached the copy's version. */
  | 'verify'
  /** From the server's cache, but no older than the copy. */
  | 'list'
  /** The same, although the watch has reported every deletion. */
  | 'audit'
  /** From etcd, because the copy's version means nothing to the server. */
  | 'start-over'

/** The server ends a watch after this time, or up to twice that. One that lasts longer has a dead connection. */
const watchSecondsMin = 120
/** A watch that ends sooner has failed, whatever it delivered. */
const openMs = 2_000
/** A watch that lasts this long ends the backoff. */
const steadyMs = 30_000
/** The time from an interruption to the audit, or up to twice that. */
const auditMsMin = 1_800_000
const pageSize = 500

export class Reflector<T extends ApiObject, Facts> {
  readonly #server: ApiServer
  readonly #kind: Kind<T, Facts>
  readonly #options: ReflectorOptions<Facts>
  readonly #retries: Retries
  #objects = new Map<string, Reflected<Facts>>()
  /** The resource version of the copy. The server takes 0 for "any". */
  #version = '0'
  #next: Step = 'list'
  #auditAt: Millis | undefined

  constructor(server: ApiServer, kind: Kind<T, Facts>, options: ReflectorOptions<Facts>) {
    this.#server = server
    this.#kind = kind
    this.#options = options
    this.#retries = new Retries(`read ${kind.plural}`, options.reportProblem, options.rng)
  }

  /** By `name`, or by `namespace/name`. */
  get objects(): ReadonlyMap<string, Reflected<Facts>> {
    return this.#objects
  }

  /** Runs until a watch ends or a request fails. Returns the pause before the next round, in ms. */
  round(): Promise<number> {
    return this.#retries.attempt(async () => {
      // The server refuses an old version after each of its restarts. If it refuses what it just listed, it has failed.
      for (let hasListed = false; ; ) {
        const step = this.#next
        try {
          if (step === 'watch') return await this.#watch()
          if (step === 'verify') await this.#verify()
          else await this.#list(step)
          hasListed ||= step !== 'verify'
        } catch (thrown) {
          const instead = stepAfter(step, thrown)
          this.#next = instead ?? this.#next
          if (!instead || hasListed || step === 'start-over') throw thrown
        }
      }
    })
  }

  async #list(step: 'list' | 'audit' | 'start-over'): Promise<void> {
    const query = step === 'start-over' ? `limit=${pageSize}` : notOlderThan(this.#version)
    const { objects, version } = await list(this.#server, this.#kind, query, this.#objects)
    const missing = [...this.#objects].flatMap(([key, { facts }]) =>
      objects.has(key) ? [] : [facts],
    )
    const { each } = this.#options
    for (const key of this.#objects.keys()) if (!objects.has(key)) each?.(key, undefined)
    for (const [key, { facts }] of objects)
      if (this.#objects.get(key)?.facts !== facts) each?.(key, facts)
    this.#objects = objects
    this.#version = version
    this.#next = 'watch'
    this.#auditAt = undefined
    if (step !== 'list') this.#options.lost?.(missing)
    this.#options.changed()
  }

  /**
   * After a restore of etcd, the server accepts a watch from a version in its future, and sends nothing. It refuses
   * such a list. This one matches no object, so it costs little.
   */
  async #verify(): Promise<void> {
    const query = `${notOlderThan(this.#version)}&fieldSelector=metadata.name%3D-`
    await this.#server.get(`${this.#kind.path}?${query}`)
    this.#next = 'watch'
  }

  async #watch(): Promise<void> {
    const { clock, rng } = this.#options
    const seconds = Math.floor(watchSecondsMin * (1 + rng()))
    const from = this.#version
    const query = `watch=1&allowWatchBookmarks=1&timeoutSeconds=${seconds}&resourceVersion=${from}`
    const auditAt = this.#auditAt
    // Both hold if the watch is interrupted. The audit finds a restored etcd that has passed the version already.
    this.#next = 'verify'
    this.#auditAt ??= clock.now() + auditMsMin * (1 + rng())
    const { events, fail } = await this.#server.watch<T>(`${this.#kind.path}?${query}`)
    const openedAt = clock.now()
    const timers = [
      clock.schedule(openedAt + openMs, () => this.#retries.improved()),
      clock.schedule(openedAt + steadyMs, () => this.#retries.succeeded()),
      clock.schedule(openedAt + seconds * 1_000 + answerMs, () =>
        fail(new Error(`${this.#server.host} does not answer`)),
      ),
    ]
    try {
      for await (const { type, object } of events) this.#apply(type, object)
    } finally {
      for (const cancel of timers) cancel()
    }
    const lastedMs = clock.now() - openedAt
    if (lastedMs < openMs) throw new Error('the server ends each watch at once')
    // A server that shuts down ends its watches early, and without an error.
    if (lastedMs < seconds * 1_000 - answerMs) return
    this.#auditAt = auditAt
    if (auditAt !== undefined && clock.now() >= auditAt) this.#next = 'audit'
    else if (this.#version !== from) this.#next = 'watch'
  }

  #apply(type: string, object: T): void {
    const version = object.metadata?.resourceVersion ?? this.#version
    this.#version = version
    if (type === 'BOOKMARK') return
    const key = keyOf(object)
    const before = this.#objects.get(key)?.facts
    const facts = type === 'DELETED' ? undefined : unlessEqual(before, this.#kind.factsOf(object))
    if (facts === undefined) this.#objects.delete(key)
    else this.#objects.set(key, { facts, version })
    if (facts === before) return
    this.#options.each?.(key, facts)
    this.#options.changed()
  }
}

/** Reads the objects once, from the server's cache, which may lag. */
export async function listOnce<T extends ApiObject, Facts>(
  server: ApiServer,
  kind: Kind<T, Facts>,
): Promise<Facts[]> {
  const { objects } = await list(server, kind, notOlderThan('0'))
  return [...objects.values()].map(({ facts }) => facts)
}

/** Returns all pages or rejects, because a partial list would look like deletions. */
async function list<T extends ApiObject, Facts>(
  server: ApiServer,
  { path, factsOf }: Kind<T, Facts>,
  query: string,
  known?: ReadonlyMap<string, Reflected<Facts>>,
): Promise<{ objects: Map<string, Reflected<Facts>>; version: string }> {
  const objects = new Map<string, Reflected<Facts>>()
  const take = (object: T): void => {
    const version = object.metadata?.resourceVersion ?? ''
    const key = keyOf(object)
    objects.set(key, { facts: unlessEqual(known?.get(key)?.facts, factsOf(object)), version })
  }
  let page = await server.list(`${path}?${query}`, take)
  while (page.continue) {
    const next = encodeURIComponent(page.continue)
    page = await server.list(`${path}?limit=${pageSize}&continue=${next}`, take)
  }
  if (!page.resourceVersion) throw new Error(`the answer for ${path} is not a list`)
  return { objects, version: page.resourceVersion }
}

/** Facts that stay the same keep their object, which others may hold too. */
const unlessEqual = <Facts>(known: Facts | undefined, fresh: Facts): Facts =>
  known !== undefined && isEqual(known, fresh) ? known : fresh

/** Returns the step that replaces one whose version the server refused. Undefined after other failures. */
function stepAfter(step: Step, thrown: unknown): Step | undefined {
  if (!(thrown instanceof StatusError)) return undefined
  if (thrown.isVersionTooLarge) return 'start-over'
  if (thrown.status !== 410) return undefined
  return step === 'watch' || step === 'verify' ? 'list' : 'start-over'
}

/** With a `limit`, the server would read from etcd. */
const notOlderThan = (version: string): string =>
  `resourceVersion=${version}&resourceVersionMatch=NotOlderThan`

const keyOf = ({ metadata: { namespace, name = '' } = {} }: ApiObject): string =>
  namespace ? `${namespace}/${name}` : name
