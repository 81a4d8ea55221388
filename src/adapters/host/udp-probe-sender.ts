/**
 * Sends UDP probes that test network paths to other hosts, and echoes those hosts' probes. Uses one socket per source
 * address.
 */

import { createHmac, generateKeySync, timingSafeEqual } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import type { Address, Family } from '../../core/ip/address.ts'
import type { ProbeBatch } from '../../core/paths/probe.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { ProbeEvent, ProbeSender } from '../../ports/probes.ts'

/**
 * The values of a datagram's first byte. The receiver of a probe echoes the rest of the header without interpreting
 * it.
 */
const datagramKind = { probe: 1, echo: 2 } as const
const headerOffset = { size: 2, test: 4, sentAt: 8, tag: 16, end: 32 } as const
const ipAndUdpBytes = { 4: 28, 6: 48 } as const
/**
 * The limit on open sockets: 2 source addresses per subnet, times 2 subnets (current and previous), times 2 address
 * families.
 */
const socketsMax = 8
/** How many datagrams libuv reads from a socket in one turn of the event loop. */
const datagramsPerTurnMax = 32
/** The approximate receive-buffer overhead of each datagram. */
const overheadBytes = 800

export class UdpProbeSender implements ProbeSender {
  readonly #port: number
  readonly #deliver: (event: ProbeEvent) => void
  /**
   * The key for the HMAC tag in each probe. As a KeyObject, it makes tags four times cheaper to compute than a raw byte
   * key would.
   */
  readonly #hmacKey = generateKeySync('hmac', { length: 256 })
  /** The sockets by source address, least recently used first. */
  readonly #sockets = new Map<string, Socket>()
  /** The latest bind error for each family. Every probe retries the bind. */
  readonly #bindErrors = new Map<Family, Error>()

  constructor(port: number, deliver: (event: ProbeEvent) => void) {
    this.#port = port
    this.#deliver = deliver
  }

  send(probes: ProbeBatch): void {
    const { test, from, to, port, sizes } = probes
    const reportBlocked = ({ message }: Error) =>
      this.#deliver({ type: 'probes-blocked', probes, error: message })
    const socket = this.#sockets.get(from.text) ?? this.#open(from)
    const bindError = this.#bindErrors.get(from.family)
    if (bindError && !this.#sockets.has(from.text)) reportBlocked(bindError)
    this.#sockets.delete(from.text)
    this.#sockets.set(from.text, socket)
    for (const size of sizes) {
      const probe = Buffer.alloc(Math.max(headerOffset.end, size - ipAndUdpBytes[to.family]))
      probe.writeUInt8(datagramKind.probe)
      probe.writeUInt16BE(size, headerOffset.size)
      probe.writeUInt32BE(test, headerOffset.test)
      probe.writeDoubleBE(performance.now(), headerOffset.sentAt)
      probe.set(this.#computeHmacTag(probe), headerOffset.tag)
      // EPERM means that the local firewall blocked the probe. Any other error counts as packet loss.
      socket.send(
        probe,
        port,
        to.text,
        (error) => error && errorCodeOf(error) === 'EPERM' && reportBlocked(error),
      )
    }
  }

  stop(): void {
    for (const address of this.#sockets.keys()) this.#close(address)
  }

  #open({ family, text }: Address): Socket {
    const [oldest = ''] = this.#sockets.keys()
    if (this.#sockets.size >= socketsMax) this.#close(oldest)
    const socket = createSocket(`udp${family}`)
    socket.on('error', (error) => {
      this.#close(text)
      // Ignore EADDRNOTAVAIL, which occurs briefly after an IPv6 address is added. The next probe tries to bind again.
      if (errorCodeOf(error) !== 'EADDRNOTAVAIL') this.#bindErrors.set(family, error)
    })
    socket.on('listening', () => this.#bindErrors.delete(family))
    this.#watchBacklog(socket)
    socket.on('message', (data, { address, port }) => {
      if (data.length < headerOffset.end || port === 0) return
      if (data[0] === datagramKind.echo) this.#handleEcho(data)
      if (data[0] !== datagramKind.probe) return
      data.writeUInt8(datagramKind.echo)
      // Ignore errors when sending the echo. The probe may have come from anyone, so a failed reply does not mean that
      // a path to a cluster node is broken.
      socket.send(data.subarray(0, headerOffset.end), port, address, () => undefined)
    })
    return socket.bind(this.#port, text)
  }

  /**
   * Reports when the socket has probably dropped datagrams. Node cannot query the kernel's drop count, so this assumes
   * drops whenever the backlog reaches half the receive buffer.
   */
  #watchBacklog(socket: Socket): void {
    let bufferBytes = Number.POSITIVE_INFINITY
    let bytes = 0
    let inTurn = 0
    const turnEnded = () => {
      if (inTurn < datagramsPerTurnMax) bytes = 0
      inTurn = 0
    }
    socket.on('listening', () => {
      bufferBytes = socket.getRecvBufferSize()
    })
    socket.on('message', ({ length }) => {
      if (inTurn === 0) setImmediate(turnEnded)
      inTurn += 1
      bytes += length + overheadBytes
      if (bytes < bufferBytes / 2) return
      bytes = 0
      this.#deliver({ type: 'probes-overrun' })
    })
  }

  #handleEcho(echo: Buffer): void {
    if (
      !timingSafeEqual(
        this.#computeHmacTag(echo),
        echo.subarray(headerOffset.tag, headerOffset.end),
      )
    )
      return
    this.#deliver({
      type: 'probe-echoed',
      test: echo.readUInt32BE(headerOffset.test),
      size: echo.readUInt16BE(headerOffset.size),
      rttMs: performance.now() - echo.readDoubleBE(headerOffset.sentAt),
    })
  }

  #computeHmacTag(header: Buffer): Buffer {
    const hmac = createHmac('sha256', this.#hmacKey).update(
      header.subarray(headerOffset.size, headerOffset.tag),
    )
    return hmac.digest().subarray(0, headerOffset.end - headerOffset.tag)
  }

  #close(address: string): void {
    this.#sockets.get(address)?.close()
    this.#sockets.delete(address)
  }
}
