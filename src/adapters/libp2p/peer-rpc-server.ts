/**
 * Remote procedure calls between agents. Each call uses its own stream, with one request frame and one response frame.
 */

import type { Connection, Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { toError } from '../../ports/errors.ts'

const callTimeoutMs = 5_000
const frameBytesMax = 65_536
/** The maximum number of concurrent calls from all peers combined. Further calls fail immediately. */
const concurrentCallsMax = 64
/** Limit on calls in progress from a single peer, so that a few peers cannot use up all of `concurrentCallsMax`. */
const callsPerPeerMax = 4

export const rpcStreamsMax = 8

/** Sends a request and returns the response. Rejects on a timeout, or if the peer does not support the protocol. */
export async function callPeer(
  connection: Connection,
  protocol: string,
  request: Uint8Array,
): Promise<Uint8Array> {
  const signal = AbortSignal.timeout(callTimeoutMs)
  const stream = await connection.newStream(protocol, { signal })
  try {
    const frames = lpStream(stream, { maxDataLength: frameBytesMax })
    await frames.write(request, { signal })
    const answer = await frames.read({ signal })
    await stream.close({ signal })
    return answer.subarray().slice()
  } catch (thrown) {
    stream.abort(toError(thrown))
    throw thrown
  }
}

export class PeerRpcServer {
  #requestHandler: ((request: Uint8Array) => Promise<Uint8Array>) | undefined
  #running = 0
  readonly #callsByPeer = new Map<string, number>()

  set requestHandler(requestHandler: (request: Uint8Array) => Promise<Uint8Array>) {
    this.#requestHandler = requestHandler
  }

  readonly handleStream = async (stream: Stream, { remotePeer }: Connection): Promise<void> => {
    const signal = AbortSignal.timeout(callTimeoutMs)
    const peer = remotePeer.toString()
    const ofPeer = this.#adjustCallCount(peer, 1)
    this.#running += 1
    try {
      const tooMany = this.#running > concurrentCallsMax || ofPeer > callsPerPeerMax
      if (!this.#requestHandler || tooMany) throw new Error('too many calls')
      const frames = lpStream(stream, { maxDataLength: frameBytesMax })
      const request = await frames.read({ signal })
      await frames.write(await this.#requestHandler(request.subarray().slice()), { signal })
      await stream.close({ signal })
    } catch (thrown) {
      // The peer has disconnected, timed out, or made too many calls. Aborting the stream signals the failure to the
      // peer.
      stream.abort(toError(thrown))
    } finally {
      this.#running -= 1
      this.#adjustCallCount(peer, -1)
    }
  }

  #adjustCallCount(peer: string, change: 1 | -1): number {
    const count = (this.#callsByPeer.get(peer) ?? 0) + change
    if (count > 0) this.#callsByPeer.set(peer, count)
    else this.#callsByPeer.delete(peer)
    return count
  }
}
