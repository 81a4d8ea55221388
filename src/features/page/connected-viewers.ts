/**
 * Sends messages to the browsers that have the page open. Limits the number of browsers, and disconnects those that
 * read too slowly.
 */

import type { ServerResponse } from 'node:http'

export type ResponseStreamToBrowser = Pick<
  ServerResponse,
  'write' | 'destroy' | 'writableLength' | 'on'
>

interface Viewer {
  /**
   * The limit on bytes queued for this viewer. It includes room for the initial snapshot, which can stay queued for a
   * while on a slow connection.
   */
  readonly maxQueuedBytes: number
  /** The number of messages that the viewer has not read yet. */
  unreadCount: number
  /** True if the viewer has read a message since the last call to `disconnectStalled`. */
  hasReadRecently: boolean
}

export class ConnectedViewers {
  readonly #viewers = new Map<ResponseStreamToBrowser, Viewer>()
  readonly #onLastViewerLeft: () => void

  constructor(onLastViewerLeft: () => void) {
    this.#onLastViewerLeft = onLastViewerLeft
  }

  get isFull(): boolean {
    return this.#viewers.size >= viewersMax
  }

  add(stream: ResponseStreamToBrowser, messages: readonly Buffer[]): void {
    const bytes = messages.reduce((sum, { length }) => sum + length, 0)
    const viewer = { maxQueuedBytes: bytes + unsentBytesMax, unreadCount: 0, hasReadRecently: true }
    this.#viewers.set(stream, viewer)
    stream.on('close', () => this.#remove(stream))
    for (const message of messages) write(stream, viewer, message)
  }

  /** Sends the messages to every viewer, without copying the buffers. */
  send(messages: readonly Buffer[]): void {
    for (const [stream, viewer] of [...this.#viewers]) {
      // Check the backlog before writing rather than after. Otherwise a single update above the limit would disconnect
      // a viewer that is keeping up.
      if (stream.writableLength > viewer.maxQueuedBytes) this.#disconnect(stream)
      else for (const message of messages) write(stream, viewer, message)
    }
  }

  /**
   * Disconnects stalled viewers. A viewer is stalled if it has messages waiting and has read none since the last
   * sweep.
   */
  disconnectStalled(): void {
    for (const [stream, viewer] of [...this.#viewers]) {
      if (viewer.unreadCount > 0 && !viewer.hasReadRecently) this.#disconnect(stream)
      viewer.hasReadRecently = false
    }
  }

  close(): void {
    for (const stream of [...this.#viewers.keys()]) this.#disconnect(stream)
  }

  /** Disconnects a viewer. The page reconnects automatically and receives a full snapshot. */
  #disconnect(stream: ResponseStreamToBrowser): void {
    stream.destroy()
    this.#remove(stream)
  }

  #remove(stream: ResponseStreamToBrowser): void {
    if (this.#viewers.delete(stream) && this.#viewers.size === 0) this.#onLastViewerLeft()
  }
}

function write(stream: ResponseStreamToBrowser, viewer: Viewer, message: Buffer): void {
  viewer.unreadCount += 1
  stream.write(message, () => {
    viewer.unreadCount -= 1
    viewer.hasReadRecently = true
  })
}

export const viewersMax = 8
export const unsentBytesMax = 2 ** 20
