/**
 * Mirrors all objects of one kind by list and watch, like client-go's reflector.
 *
 * It also detects that etcd was restored from a backup. After an interrupted watch, it verifies that the server has
 * reached the mirror's resource version, and schedules a full list as an audit. Objects that vanished without a
 * deletion are reported as lost.
 */

import type { ObjectMeta } from 'kubernetes-types/meta/v1.d.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { Millis, Rng } from '../../core/step/rng.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { Clock } from '../../ports/clock.ts'
import {
  type KubernetesClient,
  KubernetesStatusError,
  requestTimeoutMs,
} from './kubernetes-client.ts'
import { KubernetesRetryBackoff } from './kubernetes-retry-backoff.ts'

interface ApiObject {
  readonly metadata?: ObjectMeta
}

export interface KubernetesResourceKind<T extends ApiObject, Facts> {
  /** The resource kind's plural name as shown to the user, such as `Nodes`. */
  readonly plural: string
  /** The path of the collection across all namespaces, such as `/api/v1/nodes`. */
  readonly path: string
  /** Extracts the fields to keep. Changes to other fields are not reported. */
  readonly extractFields: (object: T) => Facts
}

export interface CachedKubernetesObject<Facts> {
  readonly facts: Facts
  /** The object's resource version. */
  readonly version: string
}

export interface ReflectorOptions<Facts> {
  readonly clock: Clock
  readonly rng: Rng
  readonly reportProblem: (report: ProblemReport) => void
  /**
   * Called after all objects have been listed from the API server, and whenever the cached fields (`Facts`) of an
   * object change.
   */
  readonly onChange: () => void
  /** Called before `onChange`, for each object that was added, changed or removed. */
  readonly onObjectChange?: (key: string, after: Facts | undefined) => void
  /**
   * Receives the objects that vanished because etcd was restored from a backup. Objects that were deleted normally are
   * not included. Called before `onChange`.
   */
  readonly onLostInRestore?: (objects: readonly Facts[]) => void
}

type Step =
  | 'watch'
  /** Check that the API server's data is at least as new as the last resource version that we saw. */
  | 'verify'
  /** List all objects from the API server's cache. The list must be at least as new as our resource version. */
  | 'list'
  /**
   * List all objects and compare them with our cache, to find objects that vanished without a deletion event.
   * Restoring etcd from a backup can make objects vanish.
   */
  | 'audit'
  /**
   * List all objects directly from etcd, bypassing the server's cache. Used when the server does not recognize our
   * resource version.
   */
  | 'start-over'

/**
 * The minimum timeout that we ask the server to apply to a watch. Each watch picks a random timeout between this value
 * and twice this value. If a watch stays open beyond its timeout, the connection counts as dead.
 */
const minWatchTimeoutSeconds = 120
/** A watch that ends sooner than this counts as failed, even if it delivered events. */
const minWatchDurationMs = 2_000
/** A watch that lasts this long resets the backoff. */
const backoffResetMs = 30_000
/**
 * The minimum delay between an interrupted watch and the full listing that checks our cache. The actual delay is
 * random, up to twice this value.
 */
const minAuditDelayMs = 1_800_000
const pageSize = 500

export class Reflector<T extends ApiObject, Facts> {
  readonly #server: KubernetesClient
  readonly #kind: KubernetesResourceKind<T, Facts>
  readonly #options: ReflectorOptions<Facts>
  readonly #retries: KubernetesRetryBackoff
  #objects = new Map<string, CachedKubernetesObject<Facts>>()
  /**
   * The Kubernetes resource version of our cached objects. The initial '0' tells the API server that any version will
   * do.
   */
  #version = '0'
  #nextStep: Step = 'list'
  #auditAt: Millis | undefined

  constructor(
    server: KubernetesClient,
    kind: KubernetesResourceKind<T, Facts>,
    options: ReflectorOptions<Facts>,
  ) {
    this.#server = server
    this.#kind = kind
    this.#options = options
    this.#retries = new KubernetesRetryBackoff(
      `read ${kind.plural}`,
      options.reportProblem,
      options.rng,
    )
  }

  /** The mirrored objects, keyed by `name` or `namespace/name`. */
  get objects(): ReadonlyMap<string, CachedKubernetesObject<Facts>> {
    return this.#objects
  }

  /** Runs until a watch ends or a request fails. Returns the pause before the next round, in ms. */
  listAndWatch(): Promise<number> {
    return this.#retries.attempt(async () => {
      // If the API server rejects our resource version, as it may after a restart, list the objects again to get a new
      // version. Throw if the server rejects the new version too.
      for (let hasListed = false; ; ) {
        const step = this.#nextStep
        try {
          if (step === 'watch') return await this.#watch()
          if (step === 'verify') await this.#verifyResourceVersion()
          else await this.#list(step)
          hasListed ||= step !== 'verify'
        } catch (thrown) {
          const recoveryStep = recoveryStepFor(step, thrown)
          this.#nextStep = recoveryStep ?? this.#nextStep
          if (!recoveryStep || hasListed || step === 'start-over') throw thrown
        }
      }
    })
  }

  async #list(step: 'list' | 'audit' | 'start-over'): Promise<void> {
    const query = step === 'start-over' ? `limit=${pageSize}` : notOlderThan(this.#version)
    const { objects, version } = await listAllPages(this.#server, this.#kind, query, this.#objects)
    const missing = [...this.#objects].flatMap(([key, { facts }]) =>
      objects.has(key) ? [] : [facts],
    )
    const { onObjectChange } = this.#options
    for (const key of this.#objects.keys()) if (!objects.has(key)) onObjectChange?.(key, undefined)
    for (const [key, { facts }] of objects)
      if (this.#objects.get(key)?.facts !== facts) onObjectChange?.(key, facts)
    this.#objects = objects
    this.#version = version
    this.#nextStep = 'watch'
    this.#auditAt = undefined
    if (step !== 'list') this.#options.onLostInRestore?.(missing)
    this.#options.onChange()
  }

  /**
   * Checks that the server has reached our resource version, which may not be so after an etcd restore. Uses a list
   * request, because a server that is behind fails a list but leaves a watch silent. The request selects no objects,
   * so it is cheap.
   */
  async #verifyResourceVersion(): Promise<void> {
    const query = `${notOlderThan(this.#version)}&fieldSelector=metadata.name%3D-`
    await this.#server.get(`${this.#kind.path}?${query}`)
    this.#nextStep = 'watch'
  }

  async #watch(): Promise<void> {
    const { clock, rng } = this.#options
    const seconds = Math.floor(minWatchTimeoutSeconds * (1 + rng()))
    const from = this.#version
    const query = `watch=1&allowWatchBookmarks=1&timeoutSeconds=${seconds}&resourceVersion=${from}`
    const auditAt = this.#auditAt
    // Schedule the `verify` step and an audit in advance, in case this watch is interrupted. Both check whether etcd
    // was restored from a backup during the gap. They are cancelled if the watch ends normally.
    this.#nextStep = 'verify'
    this.#auditAt ??= clock.now() + minAuditDelayMs * (1 + rng())
    const { events, fail } = await this.#server.watch<T>(`${this.#kind.path}?${query}`)
    const openedAt = clock.now()
    const timers = [
      clock.schedule(openedAt + minWatchDurationMs, () => this.#retries.clearProblem()),
      clock.schedule(openedAt + backoffResetMs, () => this.#retries.recordSuccess()),
      clock.schedule(openedAt + seconds * 1_000 + requestTimeoutMs, () =>
        fail(new Error(`${this.#server.host} does not answer`)),
      ),
    ]
    try {
      for await (const { type, object } of events) this.#applyWatchEvent(type, object)
    } finally {
      for (const cancel of timers) cancel()
    }
    const lastedMs = clock.now() - openedAt
    if (lastedMs < minWatchDurationMs) throw new Error('the server ends each watch at once')
    // A watch that ended early may mean that etcd was restored from a backup. Return now, because the lines below
    // would cancel the checks that detect a restore.
    if (lastedMs < seconds * 1_000 - requestTimeoutMs) return
    this.#auditAt = auditAt
    if (auditAt !== undefined && clock.now() >= auditAt) this.#nextStep = 'audit'
    else if (this.#version !== from) this.#nextStep = 'watch'
  }

  #applyWatchEvent(type: string, object: T): void {
    const version = object.metadata?.resourceVersion ?? this.#version
    this.#version = version
    if (type === 'BOOKMARK') return
    const key = keyOf(object)
    const before = this.#objects.get(key)?.facts
    const facts =
      type === 'DELETED' ? undefined : reuseIfEqual(before, this.#kind.extractFields(object))
    if (facts === undefined) this.#objects.delete(key)
    else this.#objects.set(key, { facts, version })
    if (facts === before) return
    this.#options.onObjectChange?.(key, facts)
    this.#options.onChange()
  }
}

/**
 * Lists all Kubernetes objects of one kind. The result comes from the API server's cache, so it may be out of date.
 */
export async function listWithoutWatching<T extends ApiObject, Facts>(
  server: KubernetesClient,
  kind: KubernetesResourceKind<T, Facts>,
): Promise<Facts[]> {
  const { objects } = await listAllPages(server, kind, notOlderThan('0'))
  return [...objects.values()].map(({ facts }) => facts)
}

/** Fetches all pages of a list. Never returns a partial list, which would look like deletions. */
async function listAllPages<T extends ApiObject, Facts>(
  server: KubernetesClient,
  { path, extractFields }: KubernetesResourceKind<T, Facts>,
  query: string,
  known?: ReadonlyMap<string, CachedKubernetesObject<Facts>>,
): Promise<{ objects: Map<string, CachedKubernetesObject<Facts>>; version: string }> {
  const objects = new Map<string, CachedKubernetesObject<Facts>>()
  const addObject = (object: T): void => {
    const version = object.metadata?.resourceVersion ?? ''
    const key = keyOf(object)
    objects.set(key, {
      facts: reuseIfEqual(known?.get(key)?.facts, extractFields(object)),
      version,
    })
  }
  let page = await server.list(`${path}?${query}`, addObject)
  while (page.continue) {
    const next = encodeURIComponent(page.continue)
    page = await server.list(`${path}?limit=${pageSize}&continue=${next}`, addObject)
  }
  if (!page.resourceVersion) throw new Error(`the answer for ${path} is not a list`)
  return { objects, version: page.resourceVersion }
}

/**
 * Returns `known` if it deeply equals `fresh`, and otherwise `fresh`. An unchanged value thus stays the same object.
 */
const reuseIfEqual = <Facts>(known: Facts | undefined, fresh: Facts): Facts =>
  known !== undefined && isDeepEqual(known, fresh) ? known : fresh

/**
 * Returns the recovery step to take if the API server has rejected our resource version, or undefined for any other
 * error.
 */
function recoveryStepFor(step: Step, thrown: unknown): Step | undefined {
  if (!(thrown instanceof KubernetesStatusError)) return undefined
  if (thrown.isVersionTooLarge) return 'start-over'
  if (thrown.status !== 410) return undefined
  return step === 'watch' || step === 'verify' ? 'list' : 'start-over'
}

/**
 * Builds the query string for a list request that the API server answers from its cache. It omits `limit`, because a
 * limit would make the server read from etcd.
 */
const notOlderThan = (version: string): string =>
  `resourceVersion=${version}&resourceVersionMatch=NotOlderThan`

const keyOf = ({ metadata: { namespace, name = '' } = {} }: ApiObject): string =>
  namespace ? `${namespace}/${name}` : name
