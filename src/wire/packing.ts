/** Encodes msgpack for the wire and for files: plain maps, and no structures shared between messages. */

import { Packr } from 'msgpackr'

const packr = new Packr({ useRecords: false })

// Encodes a value. The result is copied, because msgpackr reuses its buffer.
export const pack = (value: unknown): Uint8Array => new Uint8Array(packr.pack(value))

export const packWithHeader = (header: Uint8Array, value: unknown): Buffer =>
  Buffer.concat([header, packr.pack(value)])

/** Throws whatever msgpackr throws. Binary fields are views of `packed`. */
export const unpack = (packed: Uint8Array): unknown => packr.unpack(packed)
