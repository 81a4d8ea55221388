/** Answers the requests with which a client of Docker's API finds containers, and refuses all others. */

import type { IncomingMessage, ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { version } from '../../config/version.ts'
import { diffByIdentity } from '../../core/step/diff-by-identity.ts'
import { memoized } from '../../core/step/memoized.ts'
import type { Millis } from '../../core/step/rng.ts'
import { type Clock, pollUntil } from '../../ports/clock.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { ListedContainer } from './core/directory.ts'
import type { LabelsView } from './core/shared-labels.ts'
import { detailsOf, eventOf, idOf, network, summaryOf } from './docker-format.ts'
import { FilterError, parseFilters } from './filters.ts'

/** Clients that negotiate take this version, and any other is accepted too. */
const apiVersion = '1.44'
/** After each event, Traefik inspects every container. So changes share an event until it has paused, within limits. */
const eventDelay = { minMs: 25, maxMs: 500 }
/** At a stop, a client gets this long for its next inspection, and for all of them. */
const drainWait = { quietMs: 1_000, maxMs: 5_000 }
const listsRemembered = 4
/** A list is encoded as its client reads, in pieces of this many characters, so a client that stalls costs little. */
const pieceLength = 16_384
const stalledAfterMs = 30_000

type Labels = Pick<
  LabelsView,
  'containers' | 'mayAnswer' | 'isBesideTraefik' | 'constrainedKeys' | 'mayTraefikServe'
>

export interface ProxyHooks {
  /** Resolves once the settings of the proxies that have started so far are known. */
  settle(): Promise<unknown>
  onFollowersChanged(hasAny: boolean): void
}

export class DockerApi {
  readonly #labels: Labels
  readonly #hooks: ProxyHooks | undefined
  #announcedKeys = ''
  readonly #clock: Clock
  /** The answers that wait for a complete list. */
  readonly #held = new Map<ServerResponse, () => void>()
  readonly #streams = new Set<ServerResponse>()
  /** The containers that all event streams have been told of. */
  #announced: readonly ListedContainer[] = []
  /** The lists that were sent last. A container that has left since can still be inspected, or its site would have a gap. */
  #listed: (readonly ListedContainer[])[] = []
  /** How many inspections the latest lists may still cause. */
  #inspectionsExpected = 0
  #readAt: Millis = Number.NEGATIVE_INFINITY
  #cancelEvent: (() => void) | undefined
  #isClosing = false

  constructor(labels: Labels, clock: Clock, hooks?: ProxyHooks) {
    this.#hooks = hooks
    this.#labels = labels
    this.#clock = clock
  }

  handleRequest(request: IncomingMessage, response: ServerResponse): void {
    // Only a pipelined request has no socket yet. Node would buffer the answers to thousands of them.
    if (!response.socket) return void request.socket.destroy()
    const [target = '', query] = (request.url ?? '').split(/\?(.*)/s)
    const path = target.replace(/^\/v\d+\.\d+(?=\/)/, '')
    response.setHeader('api-version', apiVersion)
    if (request.method !== 'GET' && request.method !== 'HEAD')
      return refuse(
        response,
        405,
        "starling's socket is read-only: use Docker's own to change things",
      )
    if (path === '/_ping') return void response.end('OK')
    if (path === '/version')
      return send(response, { Version: `starling-${version}`, ApiVersion: apiVersion })
    if (path === '/networks') return send(response, [network])
    const answer = this.#route(path, new URLSearchParams(query), response)
    if (!answer)
      return refuse(
        response,
        404,
        "starling's socket only lists containers: use Docker's own for the rest",
      )
    if (this.#labels.mayAnswer) return answer()
    this.#held.set(response, answer)
    response.on('close', () => this.#held.delete(response))
  }

  handleChange(): void {
    if (!this.#labels.mayAnswer) return
    for (const answer of this.#held.values()) answer()
    this.#held.clear()
    if (this.#streams.size > 0 && !this.#cancelEvent) this.#scheduleEvent(this.#clock.now())
  }

  /** Refuses new lists, and resolves once clients have inspected the earlier ones. Traefik drops what it cannot inspect. */
  async drain(): Promise<void> {
    this.#isClosing = true
    this.#cancelEvent?.()
    for (const response of [...this.#streams, ...this.#held.keys()]) response.destroy()
    await pollUntil(this.#clock, () => !this.#isBeingInspected, {
      everyMs: eventDelay.minMs,
      withinMs: drainWait.maxMs,
    })
  }

  get #isBeingInspected(): boolean {
    return this.#inspectionsExpected > 0 && this.#clock.now() < this.#readAt + drainWait.quietMs
  }

  #route(path: string, query: URLSearchParams, response: ServerResponse): (() => void) | undefined {
    const [, reference] = /^\/containers\/([^/]+)\/json$/.exec(path) ?? []
    if (reference) return () => this.#inspect(reference, response)
    if (path !== '/containers/json' && path !== '/events') return undefined
    return () => {
      if (this.#isClosing) refuse(response, 503, "starling's agent is stopping: try again")
      else if (path === '/events') this.#subscribe(response)
      else
        void Promise.resolve(this.#hooks?.settle()).then(() =>
          this.#list(query.get('filters') ?? '', response),
        )
    }
  }

  #list(filters: string, response: ServerResponse): void {
    try {
      const { containers } = this.#labels
      const selected = containers.filter(parseFilters(filters))
      if (!this.#isBeingInspected) this.#inspectionsExpected = 0
      this.#inspectionsExpected += selected.length
      this.#listed = [...new Set([containers, ...this.#listed])].slice(0, listsRemembered)
      this.#readAt = this.#clock.now()
      response.setTimeout(stalledAfterMs, () => response.destroy()).writeHead(200, jsonHeaders)
      const pieces = encodeList(selected.length === containers.length ? containers : selected)
      pipeline(pieces, response).catch(() => response.destroy())
    } catch (thrown) {
      refuse(response, thrown instanceof FilterError ? 400 : 500, errorMessageOf(thrown))
    }
  }

  #inspect(reference: string, response: ServerResponse): void {
    const { containers } = this.#labels
    this.#inspectionsExpected -= 1
    this.#readAt = this.#clock.now()
    const container =
      [containers, ...this.#listed]
        .values()
        .map((all) => indexById(all).get(reference))
        .find(Boolean) ??
      containers.find(({ name }) => name === reference) ??
      containers.find((each) => idOf(each).startsWith(reference))
    if (container)
      send(
        response,
        detailsOf(container, {
          isServed: this.#labels.mayTraefikServe(container),
          isOnLoopback: this.#labels.isBesideTraefik(container),
        }),
      )
    else refuse(response, 404, `No such container: ${reference}`)
  }

  /** Begins with an event, because Traefik misses a change between its first list and its subscription. */
  #subscribe(response: ServerResponse): void {
    if (this.#streams.size === 0) {
      this.#announced = this.#labels.containers
      this.#announcedKeys = String(this.#labels.constrainedKeys)
    }
    this.#streams.add(response.setTimeout(0))
    this.#hooks?.onFollowersChanged(true)
    response.on('close', () => {
      this.#streams.delete(response)
      if (!this.#isClosing) this.#hooks?.onFollowersChanged(this.#streams.size > 0)
    })
    response.writeHead(200, jsonHeaders).write(`${JSON.stringify(eventOf('start', undefined))}\n`)
  }

  #scheduleEvent(changedAt: Millis): void {
    this.#cancelEvent = this.#clock.schedule(this.#clock.now() + eventDelay.minMs, () => {
      const now = this.#clock.now()
      if (now < this.#readAt + eventDelay.minMs && now < changedAt + eventDelay.maxMs)
        return this.#scheduleEvent(changedAt)
      this.#cancelEvent = undefined
      this.#sendEvent()
    })
  }

  #sendEvent(): void {
    const { containers } = this.#labels
    const { added, removed } = diffByIdentity(this.#announced, containers)
    this.#announced = containers
    const keys = String(this.#labels.constrainedKeys)
    if (added.length + removed.length === 0 && keys === this.#announcedKeys) return
    this.#announcedKeys = keys
    const event =
      added.length === 0 && removed[0] ? eventOf('die', removed[0]) : eventOf('start', added[0])
    // A client that has stopped reading has enough events waiting.
    for (const stream of this.#streams)
      if (!stream.writableNeedDrain) stream.write(`${JSON.stringify(event)}\n`)
  }
}

const indexById = memoized(
  (containers: readonly ListedContainer[]) => new Map(containers.map((each) => [idOf(each), each])),
)

/** All lists share these texts, whatever their filters and however old they are. */
const encodeSummary = memoized((container: ListedContainer) => JSON.stringify(summaryOf(container)))

function* encodeList(containers: readonly ListedContainer[]): Generator<string> {
  let piece = '['
  for (const [at, container] of containers.entries()) {
    piece += (at > 0 ? ',' : '') + encodeSummary(container)
    if (piece.length < pieceLength) continue
    yield piece
    piece = ''
  }
  yield `${piece}]`
}

const jsonHeaders = { 'content-type': 'application/json' }

function send(response: ServerResponse, body: object, status = 200): void {
  const text = JSON.stringify(body)
  response.writeHead(status, jsonHeaders).end(text)
}

const refuse = (response: ServerResponse, status: number, message: string): void =>
  send(response, { message }, status)
