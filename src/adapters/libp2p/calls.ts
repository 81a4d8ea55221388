/**
 * Remote procedure calls between agents. Each call uses its own stream, with one request frame and one response frame.
 */

import type { Connection, Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { toError } from '../../ports/errors.ts'

const callMsMax = 5_000
const frameBytesMax = 65_536
/** The maximum number of concurrent calls from all peers combined. Further calls fail immediately. */
const answeringMax = 64
/** Limit on calls in progress from a single peer, so that a few peers cannot use up all of `answeringMax`. */
const answeringEachMax = 4

export const rpcStreamsMax = 8

/** Sends a request and returns the response. Rejects on a timeout, or if the peer does not support the protocol. */
export async function callPeer(
  connection: Connection,
  protocol: string,
  request: Uint8Array,
): Promise<Uint8Array> {
  const signal = AbortSignal.timeout(callMsMax)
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
  #answer: ((request: Uint8Array) => Promise<Uint8Array>) | undefined
  #running = 0
  readonly #ofPeers = new Map<string, number>()

  set answer(answer: (request: Uint8Array) => Promise<Uint8Array>) {
    this.#answer = answer
  }

  readonly read = async (stream: Stream, { remotePeer }: Connection): Promise<void> => {
    const signal = AbortSignal.timeout(callMsMax)
    const peer = remotePeer.toString()
    const ofPeer = this.#count(peer, 1)
    this.#running += 1
    try {
      const tooMany = this.#running > answeringMax || ofPeer > answeringEachMax
      if (!this.#answer || tooMany) throw new Error('too many calls')
      const frames = lpStream(stream, { maxDataLength: frameBytesMax })
      const request = await frames.read({ signal })
      await frames.write(await this.#answer(request.subarray().slice()), { signal })
      await stream.close({ signal })
    } catch (thrown) {
      // The peer has disconnected, timed out, or made too many calls. Aborting the stream signals the failure to the
      // peer.
      stream.abort(toError(thrown))
    } finally {
      this.#running -= 1
      this.#count(peer, -1)
    }
  }

  #count(peer: string, change: 1 | -1): number {
    const count = (this.#ofPeers.get(peer) ?? 0) + change
    if (count > 0) this.#ofPeers.set(peer, count)
    else this.#ofPeers.delete(peer)
    return count
  }
}
