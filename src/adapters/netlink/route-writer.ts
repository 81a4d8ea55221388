/** Writes route changes in batches, and returns a result for each change. */

import type { RouteChange, RouteChangeResult } from '../../core/kernel/route.ts'
import { MessageWriter } from './message-writer.ts'
import { kernelErrorOf, NetlinkError, type NetlinkRequestSocket } from './netlink-request-socket.ts'
import { canEncodeRouteChange, encodeRouteChange } from './route-message.ts'

/**
 * The receive buffer space to reserve per route change. The kernel answers a failed change with a 0.8 KiB error
 * message. Reserve double that size, because the buffer must never overrun.
 */
const bufferBytesPerChange = 1_664
const maxChangesPerChunk = 256
const maxRouteMessageBytes = 204

/**
 * The results of writing a list of route changes to the kernel. The change at index `i` was sent with the netlink
 * sequence number `firstSeq + i`.
 */
export interface RouteWriteOutcome {
  readonly firstSeq: number
  readonly results: readonly RouteChangeResult[]
  /** Maps the index of each failed change to the kernel's error. */
  readonly errorsByIndex: ReadonlyMap<number, string>
}

interface Chunk {
  readonly changes: readonly RouteChange[]
  readonly from: number
  readonly end: number
  readonly firstSeq: number
  readonly failures: Map<number, string>
}

export class NetlinkRouteWriter {
  readonly #socket: NetlinkRequestSocket
  readonly #scope: { table: number; protocol: number }
  readonly #chunkSize: number
  readonly #writer: MessageWriter

  /** Nothing else may write through `socket`, because route changes must get consecutive netlink sequence numbers. */
  constructor(socket: NetlinkRequestSocket, scope: { table: number; protocol: number }) {
    this.#socket = socket
    this.#scope = scope
    this.#chunkSize = Math.min(
      maxChangesPerChunk,
      Math.floor(socket.receiveBufferBytes / bufferBytesPerChange),
    )
    this.#writer = new MessageWriter(this.#chunkSize * maxRouteMessageBytes)
  }

  /** Applies the changes. Calls must not overlap: wait for one to resolve before making the next. */
  async write(changes: readonly RouteChange[]): Promise<RouteWriteOutcome> {
    const firstSeq = this.#socket.reserveSequenceNumbers(changes.length)
    const errorsByIndex = new Map<number, string>()
    for (let from = 0; from < changes.length; from += this.#chunkSize) {
      const end = Math.min(from + this.#chunkSize, changes.length)
      await this.#writeChunk({ changes, from, end, firstSeq, failures: errorsByIndex })
    }
    const results = changes.map((change, index) => resultOf(change, errorsByIndex.get(index)))
    return { firstSeq, results, errorsByIndex }
  }

  async #writeChunk(chunk: Chunk): Promise<void> {
    const { from, end, firstSeq, failures } = chunk
    const lastSeq = this.#encodeChunk(chunk)
    if (lastSeq === undefined) return
    try {
      await this.#socket.exchange({
        bytes: this.#writer.bytes,
        firstSeq: (firstSeq + from) >>> 0,
        lastSeq,
        onResponse: (message) => {
          const failure = kernelErrorOf(message)
          if (failure !== undefined) failures.set((message.seq - firstSeq) >>> 0, failure)
        },
      })
    } catch (thrown) {
      // We cannot tell which changes the kernel applied, so mark the whole chunk as failed. Keep any specific error
      // that a change already has.
      const code = thrown instanceof NetlinkError ? thrown.code : 'EIO'
      for (let index = from; index < end; index += 1) {
        if (!failures.has(index)) failures.set(index, code)
      }
    }
  }

  /**
   * Encodes a chunk of route changes as netlink messages. Returns the last message's sequence number, or undefined if
   * no change could be encoded.
   */
  #encodeChunk({ changes, from, end, firstSeq, failures }: Chunk): number | undefined {
    this.#writer.clear()
    let lastSeq: number | undefined
    for (let index = from; index < end; index += 1) {
      const change = changes[index]
      if (change === undefined) continue
      if (!canEncodeRouteChange(change)) {
        failures.set(index, 'EAFNOSUPPORT')
        continue
      }
      lastSeq = (firstSeq + index) >>> 0
      this.#writer.seq = lastSeq
      encodeRouteChange(this.#writer, change, this.#scope)
    }
    if (lastSeq !== undefined) this.#writer.requestAckForLast()
    return lastSeq
  }
}

function resultOf(change: RouteChange, error: string | undefined): RouteChangeResult {
  if (error === undefined) return { change, outcome: 'done' }
  return { change, outcome: outcomeOf(change, error), error }
}

function outcomeOf(change: RouteChange, error: string): RouteChangeResult['outcome'] {
  // Report EPERM as `forbidden`, but not EACCES. Here EACCES means that IPv6 is disabled on the link, not that the
  // agent lacks permission.
  if (error === 'EPERM') return 'forbidden'
  if (change.type === 'remove') return error === 'ESRCH' ? 'absent' : 'failed'
  if (error === 'EEXIST') return 'exists'
  return change.target.type === 'via' && offLinkGatewayErrors.has(error) ? 'not-on-link' : 'failed'
}

/** The errors that mean that a gateway is not on-link. IPv4 returns EINVAL for a local or broadcast address. */
const offLinkGatewayErrors: ReadonlySet<string> = new Set([
  'ENETUNREACH',
  'EHOSTUNREACH',
  'ENODEV',
  'ENETDOWN',
  'EINVAL',
])
