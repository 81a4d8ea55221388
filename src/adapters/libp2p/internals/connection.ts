/** Reaches the parts of a TCP connection that libp2p's public types hide. */

import { Socket } from 'node:net'
import type { MessageStream, MultiaddrConnection } from '@libp2p/interface'

/**
 * Returns the socket from a private field of `@libp2p/tcp`, so that incoming bytes can be observed. The public
 * `message` event is no substitute: libp2p buffers data only while that event has no listener, so an observer would
 * swallow bytes that arrive between two stages of the handshake.
 *
 * Throws if the field is gone, which makes libp2p close the connection rather than run it without its byte limits.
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
