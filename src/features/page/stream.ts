/**
 * Sends connected browsers a snapshot of the agent's state and then diffs, at most once per second. Each diff is
 * computed once for all browsers.
 */

import type { LogNote } from '../../core/note.ts'
import type { Clock } from '../../ports/clock.ts'
import type { TimestampedLogNote } from '../../ports/telemetry.ts'
import {
  type DiffableSnapshot,
  diffSnapshots,
  formatFullSnapshot,
  type SerializedSnapshot,
  serializeSnapshot,
  toSafeJson,
} from './changes.ts'
import { ConnectedViewers, type ResponseStreamToBrowser } from './viewers.ts'

export interface WebPageDataSource {
  follow(): () => DiffableSnapshot
  /** Converts a log event to the form that the page shows. Returns undefined if the page omits it. */
  event(noted: TimestampedLogNote): object | undefined
  /**
   * Returns up to `count` recent log events, oldest first. Each event is added to this history before the `watch`
   * listeners receive it.
   */
  recent(count: number): readonly TimestampedLogNote[]
  watch(listener: (note: LogNote) => void): () => void
  readonly clock: Clock
  readonly wallMs: () => number
  /** Called with unexpected errors, which do not stop the agent. */
  failed(thrown: unknown): void
}

/**
 * Streams server-sent events: `snapshot` has the full state, `change` a diff, `events` a batch of log events, and
 * `beat` is a heartbeat.
 */
export class WebPageEventStream {
  readonly #source: WebPageDataSource
  readonly #viewers: ConnectedViewers
  readonly #unwatch: () => void
  #news: object[] = []
  #missed = 0
  #snapshot: (() => DiffableSnapshot) | undefined
  #written: SerializedSnapshot | undefined
  #whole: Buffer | undefined
  #beatAt = 0
  #cancel: () => void = () => undefined

  constructor(source: WebPageDataSource) {
    this.#source = source
    this.#viewers = new ConnectedViewers(() => this.#rest())
    this.#unwatch = source.watch((note) => this.#noted(note))
  }

  get isFull(): boolean {
    return this.#viewers.isFull
  }

  /** Adds a viewer. The response headers must already have been sent. */
  join(stream: ResponseStreamToBrowser): void {
    const { clock } = this.#source
    if (!this.#written) {
      this.#snapshot = this.#source.follow()
      this.#written = serializeSnapshot(this.#snapshot())
      this.#missed = 0
      this.#beatAt = clock.now() + beatMs
      this.#arm()
    }
    // Give the new viewer the snapshot as of the last broadcast, not a fresh one. The next diff will be relative to
    // that snapshot.
    this.#whole ??= message('snapshot', formatFullSnapshot(this.#written))
    const recent = this.#source
      .recent(recentMax)
      .flatMap((noted) => this.#source.event(noted) ?? [])
    const events = recent.slice(0, recent.length - this.#news.length)
    this.#viewers.add(stream, [
      message('beat', this.#beat()),
      this.#whole,
      message('events', toSafeJson({ events, missed: 0 })),
    ])
  }

  close(): void {
    this.#unwatch()
    this.#viewers.close()
    this.#rest()
  }

  #noted(note: LogNote): void {
    if (!this.#written) return
    const event = this.#source.event({ note, timeMs: this.#source.wallMs() })
    if (!event) return
    this.#news.push(event)
    if (this.#news.length <= newsMax) return
    this.#news.shift()
    this.#missed += 1
  }

  /** Schedules the next update. `costMs` is how long the last update took. */
  #arm(costMs = 0): void {
    const { clock } = this.#source
    // If the last update of the web page was slow, wait longer before the next. This limits CPU use in large clusters.
    const pauseMs = Math.max(paceMs, Math.min(costMs * restPerWork, pauseMsMax))
    this.#cancel = clock.schedule(clock.now() + pauseMs, () => this.#tick())
  }

  #tick(): void {
    const startedAt = this.#source.clock.now()
    try {
      this.#send()
    } catch (thrown) {
      this.#source.failed(thrown)
      this.#viewers.close()
    }
    if (this.#written) this.#arm(this.#source.clock.now() - startedAt)
  }

  #send(): void {
    const before = this.#written
    if (!before || !this.#snapshot) return
    const messages: Buffer[] = []
    const after = serializeSnapshot(this.#snapshot())
    const changed = diffSnapshots(before, after)
    if (changed !== undefined) {
      this.#written = after
      this.#whole = undefined
      messages.push(message('change', changed))
    }
    if (this.#news.length > 0) {
      messages.push(message('events', toSafeJson({ events: this.#news, missed: this.#missed })))
      this.#news = []
      this.#missed = 0
    }
    const now = this.#source.clock.now()
    if (now >= this.#beatAt) {
      this.#beatAt = now + beatMs
      this.#viewers.sweep()
      messages.push(message('beat', this.#beat()))
    }
    this.#viewers.send(messages)
  }

  #beat(): string {
    return JSON.stringify({ nowMs: this.#source.wallMs() })
  }

  /** Stops the updates and frees the snapshot. Called when the last viewer has left. */
  #rest(): void {
    this.#cancel()
    this.#snapshot = undefined
    this.#written = undefined
    this.#whole = undefined
    this.#news = []
  }
}

const message = (event: string, data: string): Buffer =>
  Buffer.from(`event: ${event}\ndata: ${data}\n\n`)

const paceMs = 1_000
/**
 * After each update, pause for this many times as long as the update took, up to `pauseMsMax`. The aim is to use at
 * most 1% of a CPU.
 */
const restPerWork = 100
const pauseMsMax = 5_000
const beatMs = 15_000
const recentMax = 200
/** The most agent events that are sent to the browser in one update. */
const newsMax = 100
