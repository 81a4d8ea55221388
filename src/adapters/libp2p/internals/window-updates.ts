/**
 * Makes yamux send a window update only when half of the window is used. The library sends an update after every
 * message and has no option to change that. Each update is another frame to encrypt, send and decrypt.
 */

import type { StreamMuxerFactory } from '@libp2p/interface'
import { type YamuxMuxerInit, yamux } from '@libp2p/yamux'

interface MuxerInternals {
  _newStream(...args: readonly unknown[]): StreamInternals
}

interface StreamInternals {
  /** The size of the receive window, in bytes. */
  readonly recvWindow: number
  readonly recvWindowCapacity: number
  sendWindowUpdate(): void
}

/**
 * Creates a yamux factory whose streams send a window update only when half of the window is used. A new stream sends
 * no initial update, so its first data frame carries the SYN or ACK flag instead.
 */
export function yamuxWithFewerWindowUpdates(init: YamuxMuxerInit): () => StreamMuxerFactory {
  const create = yamux(init)
  return () => {
    const factory = create()
    const createStreamMuxer = factory.createStreamMuxer.bind(factory)
    factory.createStreamMuxer = (connection) => {
      const muxer = createStreamMuxer(connection)
      const internals = muxer as unknown as MuxerInternals
      const newStream = internals._newStream.bind(muxer)
      internals._newStream = (...args) => delayWindowUpdates(newStream(...args))
      return muxer
    }
    return factory
  }
}

function delayWindowUpdates(stream: StreamInternals): StreamInternals {
  const send = stream.sendWindowUpdate.bind(stream)
  stream.sendWindowUpdate = () => {
    if (stream.recvWindowCapacity <= stream.recvWindow / 2) send()
  }
  return stream
}
