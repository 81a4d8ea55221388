/** Encodes netlink messages, in the same byte order as message.ts decodes them. */

import { viewOf } from './message.ts'
import {
  addressFamilyNumbers,
  messageFlag,
  type NetlinkFamilyName,
  netlinkHeaderLength,
} from './rtnetlink.ts'

/** Appends messages to a buffer that is reused after `clear`. */
export class MessageWriter {
  /** The sequence number of the next message. */
  seq = 0
  #bytes: Buffer
  #view: DataView
  #length = 0
  #messageStart = 0

  constructor(capacity: number) {
    this.#bytes = Buffer.alloc(capacity)
    this.#view = viewOf(this.#bytes)
  }

  /** The messages written so far. The result shares the internal buffer, so it is valid only until the next write. */
  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#length)
  }

  /**
   * Discards all messages. Also zeroes the buffer, because old bytes would otherwise end up in the padding of later
   * messages.
   */
  clear(): void {
    this.#bytes.fill(0, 0, this.#length)
    this.#length = 0
  }

  /** Starts a message, which extends until the next call of `begin`. */
  begin(type: number, flags = 0): void {
    this.#messageStart = this.#length
    this.#reserve(netlinkHeaderLength)
    const view = this.#view
    view.setUint16(this.#messageStart + 4, type, true)
    view.setUint16(this.#messageStart + 6, flags | messageFlag.request, true)
    view.setUint32(this.#messageStart + 8, this.seq, true)
  }

  /**
   * Writes the type-specific header that follows the netlink header: the address family, then the 32-bit words in
   * `rest`.
   */
  header(family: NetlinkFamilyName, ...rest: readonly number[]): void {
    this.u32(addressFamilyNumbers[family])
    for (const word of rest) this.u32(word)
  }

  requestAckForLast(): void {
    const at = this.#messageStart + 6
    this.#view.setUint16(at, this.#view.getUint16(at, true) | messageFlag.ack, true)
  }

  u8(...values: readonly number[]): void {
    const at = this.#reserve(values.length)
    this.#bytes.set(values, at)
  }

  u32(value: number): void {
    const at = this.#reserve(4)
    this.#view.setUint32(at, value, true)
  }

  attributeU32(type: number, value: number): void {
    const at = this.#reserveAttribute(type, 4)
    this.#view.setUint32(at, value, true)
  }

  attributeU16(type: number, value: number): void {
    const at = this.#reserveAttribute(type, 2)
    this.#view.setUint16(at, value, true)
  }

  /** Writes an address in network byte order. */
  attributeAddress(type: number, family: 4 | 6, value: bigint): void {
    if (family === 4) {
      const at = this.#reserveAttribute(type, 4)
      this.#view.setUint32(at, Number(value), false)
      return
    }
    const at = this.#reserveAttribute(type, 16)
    this.#view.setBigUint64(at, value >> 64n, false)
    this.#view.setBigUint64(at + 8, BigInt.asUintN(64, value), false)
  }

  attributeBytes(type: number, value: Uint8Array): void {
    const at = this.#reserveAttribute(type, value.length)
    this.#bytes.set(value, at)
  }

  attributeText(type: number, text: string): void {
    this.attributeBytes(type, Buffer.from(`${text}\0`))
  }

  /** Writes a nested attribute, which contains the attributes that `write` appends. */
  attributeNested(type: number, write: () => void): void {
    const at = this.#reserveAttribute(type, 0)
    write()
    this.#view.setUint16(at - 4, this.#length - at + 4, true)
  }

  #reserveAttribute(type: number, valueBytes: number): number {
    const padded = (valueBytes + 3) & ~3
    const at = this.#reserve(4 + padded)
    this.#view.setUint16(at, 4 + valueBytes, true)
    this.#view.setUint16(at + 2, type, true)
    return at + 4
  }

  #reserve(count: number): number {
    const at = this.#length
    this.#length += count
    if (this.#length > this.#bytes.length) this.#grow()
    this.#view.setUint32(this.#messageStart, this.#length - this.#messageStart, true)
    return at
  }

  #grow(): void {
    const bytes = Buffer.alloc(this.#length * 2)
    bytes.set(this.#bytes)
    this.#bytes = bytes
    this.#view = viewOf(bytes)
  }
}

export type NetlinkRequestEncoder = (writer: MessageWriter) => void
