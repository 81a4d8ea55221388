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
  readonly bytesMax: number
  /** The number of messages that the viewer has not read yet. */
  waiting: number
  /** True if the viewer has read a message since the last call to `sweep`. */
  hasTaken: boolean
}

export class ConnectedViewers {
  readonly #viewers = new Map<ResponseStreamToBrowser, Viewer>()
  readonly #left: () => void

  constructor(left: () => void) {
    this.#left = left
  }

  get isFull(): boolean {
    return this.#viewers.size >= viewersMax
  }

  add(stream: ResponseStreamToBrowser, messages: readonly Buffer[]): void {
    const bytes = messages.reduce((sum, { length }) => sum + length, 0)
    const viewer = { bytesMax: bytes + unsentBytesMax, waiting: 0, hasTaken: true }
    this.#viewers.set(stream, viewer)
    stream.on('close', () => this.#remove(stream))
    for (const message of messages) write(stream, viewer, message)
  }

  /** Sends the messages to every viewer, without copying the buffers. */
  send(messages: readonly Buffer[]): void {
    for (const [stream, viewer] of [...this.#viewers]) {
      // Check the backlog before writing rather than after. Otherwise a single update above the limit would disconnect
      // a viewer that is keeping up.
      if (stream.writableLength > viewer.bytesMax) this.#drop(stream)
      else for (const message of messages) write(stream, viewer, message)
    }
  }

  /**
   * Disconnects stalled viewers. A viewer is stalled if it has messages waiting and has read none since the last
   * sweep.
   */
  sweep(): void {
    for (const [stream, viewer] of [...this.#viewers]) {
      if (viewer.waiting > 0 && !viewer.hasTaken) this.#drop(stream)
      viewer.hasTaken = false
    }
  }

  close(): void {
    for (const stream of [...this.#viewers.keys()]) this.#drop(stream)
  }

  /** Disconnects a viewer. The page reconnects automatically and receives a full snapshot. */
  #drop(stream: ResponseStreamToBrowser): void {
    stream.destroy()
    this.#remove(stream)
  }

  #remove(stream: ResponseStreamToBrowser): void {
    if (this.#viewers.delete(stream) && this.#viewers.size === 0) this.#left()
  }
}

function write(stream: ResponseStreamToBrowser, viewer: Viewer, message: Buffer): void {
  viewer.waiting += 1
  stream.write(message, () => {
    viewer.waiting -= 1
    viewer.hasTaken = true
  })
}

export const viewersMax = 8
export const unsentBytesMax = 2 ** 20
