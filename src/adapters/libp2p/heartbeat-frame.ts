/** Encodes and decodes the pings and pongs of the sync stream. */

/**
 * A heartbeat. `isPing` is true for a ping and false for a pong. `digest` is the digest of the records that the sender
 * knows, as 16 hex digits.
 */
export interface HeartbeatFrame {
  readonly isPing: boolean
  readonly digest: string
}

/** The values of a heartbeat frame's first byte. No other kind of message starts with 0 or 1. */
const heartbeatKind = { pong: 0, ping: 1 } as const
export const heartbeatFrameBytes = 9

export function encodeHeartbeat({ isPing, digest }: HeartbeatFrame): Uint8Array {
  const frame = Buffer.alloc(heartbeatFrameBytes)
  frame[0] = isPing ? heartbeatKind.ping : heartbeatKind.pong
  frame.write(digest, 1, 'hex')
  return frame
}

/** Returns undefined if the frame is not a heartbeat. */
export function decodeHeartbeat(frame: Uint8Array): HeartbeatFrame | undefined {
  const [kind] = frame
  if (
    frame.length !== heartbeatFrameBytes ||
    (kind !== heartbeatKind.ping && kind !== heartbeatKind.pong)
  ) {
    return undefined
  }
  return {
    isPing: kind === heartbeatKind.ping,
    digest: Buffer.from(frame.subarray(1)).toString('hex'),
  }
}
