/** Reaches the parts of a TCP connection that libp2p's public types hide. */

import { Socket } from 'node:net'
import type { MessageStream, MultiaddrConnection } from '@libp2p/interface'

/**
 * Returns the connection's TCP socket, so that the caller can observe incoming bytes. The socket comes from a private
 * field of `@libp2p/tcp`.
 *
 * Listening to the public `message` event would lose bytes that arrive between two stages of the handshake, because
 * libp2p stops buffering data once that event has a listener.
 *
 * Throws if the private field no longer exists. libp2p then closes the connection, which would otherwise run without
 * our byte limits.
 */
export function socketOf(connection: MultiaddrConnection): Socket {
  if ('socket' in connection && connection.socket instanceof Socket) return connection.socket
  throw new Error('@libp2p/tcp has changed: its connections have no field called socket')
}

/**
 * Casts a stream to the connection that it really is. libp2p passes connections to protectors and encrypters, but types
 * them as streams without a remote address.
 */
export function toMultiaddrConnection(stream: MessageStream): MultiaddrConnection {
  if ('remoteAddr' in stream) return stream as MultiaddrConnection
  throw new Error('libp2p has changed: it upgrades streams that have no remote address')
}
