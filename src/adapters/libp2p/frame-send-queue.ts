/** Sends frames in order over one long-lived stream, from a bounded queue. */

import type { Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { syncLimits } from '../../core/vocabulary/sync-message.ts'
import { encodeHeartbeat, type HeartbeatFrame } from './heartbeat-frame.ts'

/**
 * The size limit of the send queue, enough for a thousand ordinary node records. Frames that do not fit are dropped,
 * and anti-entropy requests them again.
 */
const queueBytesMax = 2 ** 20

export class FrameSendQueue {
  readonly #onBroken: (reason: string) => void
  readonly #queue: Uint8Array[] = []
  #queuedBytes = 0
  #write: ((frame: Uint8Array) => Promise<void>) | undefined
  #writing = false
  /**
   * True if a `delta` frame (one piece of an anti-entropy response) was dropped. `pushDelta` then drops later pieces
   * too, until the queue is empty.
   */
  #hasDroppedDelta = false

  /** The `onBroken` callback runs at most once, and never before `attachStream` has been called. */
  constructor(onBroken: (reason: string) => void) {
    this.#onBroken = onBroken
  }

  get hasStream(): boolean {
    return this.#write !== undefined
  }

  /** Attaches the stream and starts sending the queued frames. */
  attachStream(stream: Stream): void {
    const frames = lpStream(stream)
    this.#write = (frame) => frames.write(frame)
    stream.addEventListener('close', () => this.#fail('the sync stream was closed'))
    void this.#drain()
  }

  /**
   * Queues a frame, or sends it at once if the queue is empty. Returns false if the frame is too large or the queue is
   * full.
   */
  push(frame: Uint8Array): boolean {
    if (frame.length > syncLimits.messageBytes) return false
    if (this.#queuedBytes + frame.length > queueBytesMax) return false
    this.#queue.push(frame)
    this.#queuedBytes += frame.length
    void this.#drain()
    return true
  }

  /**
   * Queues a `delta` frame, one piece of an anti-entropy response. After one frame is dropped, all further deltas are
   * dropped until the queue is empty. A joining peer that still received the final frame would take the response for
   * complete.
   */
  pushDelta(frame: Uint8Array): boolean {
    this.#hasDroppedDelta = (this.#hasDroppedDelta && this.#queue.length > 0) || !this.push(frame)
    return !this.#hasDroppedDelta
  }

  /**
   * Queues a heartbeat, and returns false if it was not queued. A pong is skipped while other frames are being sent,
   * because any frame counts as a reply.
   */
  pushHeartbeat(beat: HeartbeatFrame): boolean {
    return (
      (beat.isPing || (this.#queue.length === 0 && !this.#writing)) &&
      this.push(encodeHeartbeat(beat))
    )
  }

  async #drain(): Promise<void> {
    if (this.#writing) return
    this.#writing = true
    try {
      while (this.#write) {
        const frame = this.#queue.shift()
        if (!frame) break
        this.#queuedBytes -= frame.length
        await this.#write(frame)
      }
    } catch (thrown) {
      this.#fail(String(thrown))
    } finally {
      this.#writing = false
    }
  }

  #fail(reason: string): void {
    if (!this.#write) return
    this.#write = undefined
    this.#queue.length = 0
    this.#onBroken(reason)
  }
}
