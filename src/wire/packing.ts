/**
 * Encodes msgpack for the wire and for files. Objects become plain maps rather than msgpackr's shared record
 * structures, so each message can be decoded on its own.
 */

import { Packr } from 'msgpackr'
import { throwMalformed } from './shape.ts'

const packr = new Packr({ useRecords: false })

// Encodes a value. The result is copied, because msgpackr reuses its buffer.
export const pack = (value: unknown): Uint8Array => new Uint8Array(packr.pack(value))

export const packWithHeader = (header: Uint8Array, value: unknown): Buffer =>
  Buffer.concat([header, packr.pack(value)])

/** Decodes MessagePack, or throws a `MalformedError`. Binary fields in the result share memory with `packed`. */
export function unpack(packed: Uint8Array): unknown {
  try {
    return packr.unpack(packed)
  } catch {
    return throwMalformed('it is not MessagePack')
  }
}
