/**
 * Tells each browser what has changed since it last asked. Browsers poll, because one holds at most six connections to
 * a server, and because an answer that fails to come shows that the agent is frozen.
 */

import { randomBytes } from 'node:crypto'
import type { LogNote } from '../../core/vocabulary/note.ts'
import type { Clock } from '../../ports/clock.ts'
import type { TimestampedLogNote } from '../../ports/telemetry.ts'
import {
  type DiffableSnapshot,
  diffSnapshots,
  formatFullSnapshot,
  type SerializedSnapshot,
  serializeSnapshot,
  toPrintableJson,
} from './snapshot-diff.ts'

export interface WebPageDataSource {
  createSnapshotter(): () => DiffableSnapshot
  /** Converts a log event to the form that the page shows. Returns undefined if the page omits it. */
  formatEvent(noted: TimestampedLogNote): object | undefined
  /**
   * Returns up to `count` recent log events, oldest first. Each event is added to this history before the `watch`
   * listeners receive it.
   */
  recent(count: number): readonly TimestampedLogNote[]
  watch(listener: (note: LogNote) => void): () => void
  /** Asks all hosts. */
  health(): Promise<{ readonly well: boolean }>
  readonly clock: Clock
  readonly wallMs: () => number
}

const updateIntervalMs = 1_000
/** An update is followed by a pause of this many times its duration, up to `pauseMsMax`, so it takes 1 % of a core. */
const pauseToWorkRatio = 100
const pauseMsMax = 5_000
const surveyIntervalsMs = { well: 10_000, unwell: 5_000 }
/** A browser that has missed more updates gets the whole state. */
const keptUpdatesMax = 8
/** Outlasts a slow download of the whole state, and the minute for which a browser may pause a hidden tab. */
const idleAfterMs = 90_000
const replayedEventsMax = 200
const eventsPerUpdateMax = 100

/** Does no work and keeps no state while nobody asks. */
export class UpdateFeed {
  readonly #source: WebPageDataSource
  #watched: WatchedState | undefined
  #cancelIdleTimer = (): void => undefined

  constructor(source: WebPageDataSource) {
    this.#source = source
  }

  /** Returns the parts of a `WebPageUpdates` as JSON. All browsers share the large parts. */
  read(version: string): (string | Buffer)[] {
    const { clock } = this.#source
    this.#cancelIdleTimer()
    this.#cancelIdleTimer = clock.schedule(clock.now() + idleAfterMs, () => this.close())
    this.#watched ??= new WatchedState(this.#source)
    return this.#watched.read(version)
  }

  close(): void {
    this.#cancelIdleTimer()
    this.#watched?.unwatch()
    this.#watched = undefined
  }
}

class WatchedState {
  readonly unwatch: () => void
  readonly #source: WebPageDataSource
  readonly #takeSnapshot: () => DiffableSnapshot
  readonly #id = randomBytes(4).toString('hex')
  #count = 0
  #updates: Buffer[] = []
  #whole: Buffer | undefined
  #snapshot: SerializedSnapshot
  #health = { sent: 'null', newest: 'null' }
  #pendingEvents: object[] = []
  #missedEventCount = 0
  #nextUpdateAt: number
  #nextSurveyAt = 0

  constructor(source: WebPageDataSource) {
    this.#source = source
    this.#takeSnapshot = source.createSnapshotter()
    this.#snapshot = serializeSnapshot(this.#takeSnapshot())
    this.#nextUpdateAt = source.clock.now() + updateIntervalMs
    this.unwatch = source.watch((note) => this.#handleNote(note))
  }

  read(version: string): (string | Buffer)[] {
    const { clock, wallMs } = this.#source
    if (clock.now() >= this.#nextSurveyAt) void this.#survey()
    if (clock.now() >= this.#nextUpdateAt) this.#update()
    const [id, count] = version.split('.')
    const behind = this.#count - Number(count)
    const isWhole = id !== this.#id || !(behind >= 0 && behind <= this.#updates.length)
    const updates = isWhole
      ? [this.#readWhole()]
      : this.#updates.slice(this.#updates.length - behind)
    return [
      `{"version":"${this.#id}.${this.#count}","nowMs":${wallMs()},"isWhole":${isWhole},"updates":[`,
      ...updates.flatMap((each) => [',', each]).slice(1),
      ']}',
    ]
  }

  /** The state is that of the last update, because the next one is relative to it. */
  #readWhole(): Buffer {
    if (this.#whole) return this.#whole
    const { recent, formatEvent } = this.#source
    const all = recent(replayedEventsMax).flatMap((noted) => formatEvent(noted) ?? [])
    const events = toPrintableJson(all.slice(0, all.length - this.#pendingEvents.length))
    const change = formatFullSnapshot(this.#snapshot)
    this.#whole = Buffer.from(
      `{"change":${change},"events":${events},"missed":0,"health":${this.#health.sent}}`,
    )
    return this.#whole
  }

  #update(): void {
    const { clock } = this.#source
    const startedAt = clock.now()
    const snapshot = serializeSnapshot(this.#takeSnapshot())
    const change = diffSnapshots(this.#snapshot, snapshot)
    const { sent, newest } = this.#health
    if (change || newest !== sent || this.#pendingEvents.length > 0) {
      const events = toPrintableJson(this.#pendingEvents)
      const health = newest === sent ? '' : `,"health":${newest}`
      const update = `{"change":${change ?? '{"lists":{}}'},"events":${events},"missed":${this.#missedEventCount}${health}}`
      this.#updates = [...this.#updates, Buffer.from(update)].slice(-keptUpdatesMax)
      this.#count += 1
      this.#whole = undefined
      this.#snapshot = snapshot
      this.#health.sent = newest
      this.#pendingEvents = []
      this.#missedEventCount = 0
    }
    const pauseMs = Math.min((clock.now() - startedAt) * pauseToWorkRatio, pauseMsMax)
    this.#nextUpdateAt = clock.now() + Math.max(updateIntervalMs, pauseMs)
  }

  async #survey(): Promise<void> {
    this.#nextSurveyAt = Infinity
    const health = await this.#source.health().catch(() => undefined)
    // The first verdict waits for this answer.
    if (this.#health.sent === 'null') this.#nextUpdateAt = 0
    this.#health.newest = health ? toPrintableJson(health) : 'null'
    this.#nextSurveyAt =
      this.#source.clock.now() + surveyIntervalsMs[health?.well ? 'well' : 'unwell']
  }

  #handleNote(note: LogNote): void {
    const event = this.#source.formatEvent({ note, timeMs: this.#source.wallMs() })
    if (!event || this.#pendingEvents.push(event) <= eventsPerUpdateMax) return
    this.#pendingEvents.shift()
    this.#missedEventCount += 1
  }
}
