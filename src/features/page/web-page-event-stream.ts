/**
 * Sends connected browsers a snapshot of the agent's state and then diffs, at most once per second. Each diff is
 * computed once for all browsers.
 */

import type { LogNote } from '../../core/vocabulary/note.ts'
import type { Clock } from '../../ports/clock.ts'
import type { TimestampedLogNote } from '../../ports/telemetry.ts'
import { ConnectedViewers, type ResponseStreamToBrowser } from './connected-viewers.ts'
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
  readonly clock: Clock
  readonly wallMs: () => number
  /** Called with unexpected errors, which do not stop the agent. */
  onError(thrown: unknown): void
}

/**
 * Streams server-sent events: `snapshot` has the full state, `change` a diff, `events` a batch of log events, and
 * `beat` is a heartbeat.
 */
export class WebPageEventStream {
  readonly #source: WebPageDataSource
  readonly #viewers: ConnectedViewers
  readonly #unwatch: () => void
  #pendingEvents: object[] = []
  #droppedEventCount = 0
  #takeSnapshot: (() => DiffableSnapshot) | undefined
  #lastSentSnapshot: SerializedSnapshot | undefined
  #fullSnapshotMessage: Buffer | undefined
  #nextHeartbeatAt = 0
  #cancel: () => void = () => undefined

  constructor(source: WebPageDataSource) {
    this.#source = source
    this.#viewers = new ConnectedViewers(() => this.#stopUpdates())
    this.#unwatch = source.watch((note) => this.#handleNote(note))
  }

  get isFull(): boolean {
    return this.#viewers.isFull
  }

  /** Adds a viewer. The response headers must already have been sent. */
  addViewer(stream: ResponseStreamToBrowser): void {
    const { clock } = this.#source
    if (!this.#lastSentSnapshot) {
      this.#takeSnapshot = this.#source.createSnapshotter()
      this.#lastSentSnapshot = serializeSnapshot(this.#takeSnapshot())
      this.#droppedEventCount = 0
      this.#nextHeartbeatAt = clock.now() + heartbeatIntervalMs
      this.#scheduleUpdate()
    }
    // Give the new viewer the snapshot as of the last broadcast, not a fresh one. The next diff will be relative to
    // that snapshot.
    this.#fullSnapshotMessage ??= encodeServerSentEvent(
      'snapshot',
      formatFullSnapshot(this.#lastSentSnapshot),
    )
    const recent = this.#source
      .recent(maxReplayedEvents)
      .flatMap((noted) => this.#source.formatEvent(noted) ?? [])
    const events = recent.slice(0, recent.length - this.#pendingEvents.length)
    this.#viewers.add(stream, [
      encodeServerSentEvent('beat', this.#heartbeatPayload()),
      this.#fullSnapshotMessage,
      encodeServerSentEvent('events', toPrintableJson({ events, missed: 0 })),
    ])
  }

  close(): void {
    this.#unwatch()
    this.#viewers.close()
    this.#stopUpdates()
  }

  #handleNote(note: LogNote): void {
    if (!this.#lastSentSnapshot) return
    const event = this.#source.formatEvent({ note, timeMs: this.#source.wallMs() })
    if (!event) return
    this.#pendingEvents.push(event)
    if (this.#pendingEvents.length <= maxEventsPerUpdate) return
    this.#pendingEvents.shift()
    this.#droppedEventCount += 1
  }

  /** Schedules the next update. `costMs` is how long the last update took. */
  #scheduleUpdate(costMs = 0): void {
    const { clock } = this.#source
    // If the last update of the web page was slow, wait longer before the next. This limits CPU use in large clusters.
    const pauseMs = Math.max(minUpdateIntervalMs, Math.min(costMs * pauseToWorkRatio, pauseMsMax))
    this.#cancel = clock.schedule(clock.now() + pauseMs, () => this.#tick())
  }

  #tick(): void {
    const startedAt = this.#source.clock.now()
    try {
      this.#broadcastUpdate()
    } catch (thrown) {
      this.#source.onError(thrown)
      this.#viewers.close()
    }
    if (this.#lastSentSnapshot) this.#scheduleUpdate(this.#source.clock.now() - startedAt)
  }

  #broadcastUpdate(): void {
    const before = this.#lastSentSnapshot
    if (!before || !this.#takeSnapshot) return
    const messages: Buffer[] = []
    const after = serializeSnapshot(this.#takeSnapshot())
    const changed = diffSnapshots(before, after)
    if (changed !== undefined) {
      this.#lastSentSnapshot = after
      this.#fullSnapshotMessage = undefined
      messages.push(encodeServerSentEvent('change', changed))
    }
    if (this.#pendingEvents.length > 0) {
      messages.push(
        encodeServerSentEvent(
          'events',
          toPrintableJson({ events: this.#pendingEvents, missed: this.#droppedEventCount }),
        ),
      )
      this.#pendingEvents = []
      this.#droppedEventCount = 0
    }
    const now = this.#source.clock.now()
    if (now >= this.#nextHeartbeatAt) {
      this.#nextHeartbeatAt = now + heartbeatIntervalMs
      this.#viewers.disconnectStalled()
      messages.push(encodeServerSentEvent('beat', this.#heartbeatPayload()))
    }
    this.#viewers.send(messages)
  }

  #heartbeatPayload(): string {
    return JSON.stringify({ nowMs: this.#source.wallMs() })
  }

  /** Stops the updates and frees the snapshot. Called when the last viewer has left. */
  #stopUpdates(): void {
    this.#cancel()
    this.#takeSnapshot = undefined
    this.#lastSentSnapshot = undefined
    this.#fullSnapshotMessage = undefined
    this.#pendingEvents = []
  }
}

const encodeServerSentEvent = (event: string, data: string): Buffer =>
  Buffer.from(`event: ${event}\ndata: ${data}\n\n`)

const minUpdateIntervalMs = 1_000
/**
 * After each update, pause for this many times as long as the update took, up to `pauseMsMax`. The aim is to use at
 * most 1% of a CPU.
 */
const pauseToWorkRatio = 100
const pauseMsMax = 5_000
const heartbeatIntervalMs = 15_000
const maxReplayedEvents = 200
/** The most agent events that are sent to the browser in one update. */
const maxEventsPerUpdate = 100
