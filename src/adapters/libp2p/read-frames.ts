/** Reads the frames of a peer's long-lived stream in order, with a bound on unread data. */

import type { Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { syncLimits } from '../../core/vocabulary/sync-message.ts'
import { toError } from '../../ports/errors.ts'

/**
 * The limit on received data that has not been read. It exceeds yamux's 1 MiB flow-control window, so only a broken
 * peer reaches it.
 */
const unreadBytesMax = 4 * 2 ** 20

/** Calls `onFrame` for every frame until the stream ends. An oversized frame aborts the stream. */
export async function readFrames(
  stream: Stream,
  onFrame: (frame: Uint8Array) => void,
): Promise<void> {
  const frames = lpStream(stream, {
    maxDataLength: syncLimits.messageBytes,
    maxBufferSize: unreadBytesMax,
  })
  try {
    for (;;) onFrame((await frames.read()).subarray())
  } catch (thrown) {
    // A read error is the usual end of a stream: the peer or the connection is gone.
    stream.abort(toError(thrown))
  }
}
