/**
 * Sends netlink requests and collects the responses. A batch of requests with its responses is called an exchange, and
 * only one runs at a time.
 */

import { getSystemErrorName } from 'node:util'
import { RawNetlinkSocket } from 'netlink/dist/raw.js'
import { CodedError, toError } from '../../ports/errors.ts'
import { errnoOf, type NetlinkMessage, walkMessages } from './message.ts'
import { MessageWriter, type NetlinkRequestEncoder } from './message-writer.ts'
import { messageType, rtnetlinkSocketProtocol } from './rtnetlink.ts'

/** The receive buffer size to request. The kernel silently caps it at twice net.core.rmem_max. */
const requestedReceiveBufferBytes = 4 * 1024 * 1024

/**
 * The number of requests sent together. Their responses must all fit in the receive buffer. Each response may take two
 * memory pages, and the default buffer holds 52 pages.
 */
const requestsPerExchange = 16

/**
 * How long to wait for a netlink response. The kernel responds immediately, so a timeout means that the response was
 * lost.
 */
const defaultTimeoutMs = 2_500

/**
 * A failed netlink request. `code` is the kernel's error name such as EPERM, ETIMEDOUT if there was no response, or
 * ECANCELED after `close`.
 */
export class NetlinkError extends CodedError<string> {
  constructor(code: string, message: string) {
    super(code, `${message}: ${code}`)
  }
}

export interface NetlinkRequestBatch {
  /** The encoded requests. The buffer must not be modified until the last response has arrived. */
  readonly bytes: Buffer
  readonly firstSeq: number
  /** The sequence number of the last request. Its acknowledgement, error or end-of-dump message completes the batch. */
  readonly lastSeq: number
  /** Called for every answer, including the last one. */
  readonly onResponse: (message: NetlinkMessage) => void
}

interface PendingBatch extends NetlinkRequestBatch {
  readonly resolve: () => void
  readonly reject: (error: Error) => void
}

/**
 * A netlink socket for requests. The netlink library aborts the process in two cases, and this class avoids both:
 * - A listener throws or closes the socket. To prevent that, listeners catch all errors, and closing is deferred.
 * - The receive buffer overruns. To prevent that, only one batch of requests runs at a time, and callers keep a
 *   batch's responses well below the smallest buffer size.
 */
export class NetlinkRequestSocket {
  readonly #maxMessageBytes: number
  readonly #timeoutMs: number
  readonly #protocol: number
  #socket: RawNetlinkSocket
  #seq = 0
  #activeBatch: PendingBatch | undefined
  /**
   * Request batches that have not been sent yet. The queue needs no limit, because each caller waits for one batch to
   * finish before adding another.
   */
  readonly #queuedBatches: PendingBatch[] = []
  #responseTimer: NodeJS.Timeout | undefined
  #hasReceivedResponse = false
  #isReopening = false
  #closed = false

  constructor(
    maxMessageBytes: number,
    { timeoutMs = defaultTimeoutMs, protocol = rtnetlinkSocketProtocol } = {},
  ) {
    this.#protocol = protocol
    this.#maxMessageBytes = maxMessageBytes
    this.#timeoutMs = timeoutMs
    this.#socket = this.#open()
    this.portId = this.#socket.address().port
  }

  /**
   * Sends one request. If the kernel returns an error, rejects with a NetlinkError. The `errorPrefix` argument becomes
   * the start of the error message.
   */
  async requestOrThrow(errorPrefix: string, write: NetlinkRequestEncoder): Promise<void> {
    let failure: string | undefined
    await this.request(write, (message) => {
      failure = kernelErrorOf(message)
    })
    if (failure !== undefined) throw new NetlinkError(failure, errorPrefix)
  }

  /**
   * The socket's netlink port id. It stays the same when the socket is reopened, because it identifies our own writes
   * in notifications.
   */
  readonly portId: number

  get receiveBufferBytes(): number {
    return this.#socket.getRecvBufferSize()
  }

  get seq(): number {
    return this.#seq
  }

  /** Reserves `count` consecutive sequence numbers and returns the first. Wraps after 2^32. */
  reserveSequenceNumbers(count: number): number {
    const first = (this.#seq + 1) >>> 0
    this.#seq = (this.#seq + count) >>> 0
    return first
  }

  request(
    write: NetlinkRequestEncoder,
    onResponse?: (message: NetlinkMessage) => void,
  ): Promise<void> {
    return this.requestEach([undefined], write, onResponse)
  }

  /** Sends one request per item, and calls `onResponse` with each response. A successful write may get no response. */
  async requestEach<T>(
    items: readonly T[],
    write: (writer: MessageWriter, item: T) => void,
    onResponse?: (message: NetlinkMessage, item: T) => void,
  ): Promise<void> {
    for (const chunk of chunksOf(items, requestsPerExchange)) {
      const firstSeq = this.reserveSequenceNumbers(chunk.length)
      const writer = new MessageWriter(chunk.length * 64)
      for (const [place, item] of chunk.entries()) {
        writer.seq = (firstSeq + place) >>> 0
        write(writer, item)
      }
      writer.requestAckForLast()
      await this.exchange({
        bytes: writer.bytes,
        firstSeq,
        lastSeq: writer.seq,
        onResponse: (message) => onResponse?.(message, chunk[(message.seq - firstSeq) >>> 0] as T),
      })
    }
  }

  exchange(exchange: NetlinkRequestBatch): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#closed) return reject(socketClosedError())
      this.#queuedBatches.push({ ...exchange, resolve, reject })
      this.#sendNextBatch()
    })
  }

  /** Closes the socket. Running and queued requests reject with ECANCELED. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    for (const pending of this.#queuedBatches.splice(0)) pending.reject(socketClosedError())
    this.#finishActiveBatch(socketClosedError())
    await waitForListenersToReturn()
    this.#socket.close()
  }

  #open(localPort?: number): RawNetlinkSocket {
    const socket = new RawNetlinkSocket(this.#protocol, {
      messagePeeking: false,
      msgBufferSize: this.#maxMessageBytes,
      recvBufferSize: requestedReceiveBufferBytes,
      sendBufferSize: 0,
      ...(localPort === undefined ? {} : { localPort }),
    })
    socket.on('message', (data, sender) => {
      // Port 0 is the kernel. Messages from other processes are ignored.
      if (sender.port === 0) this.#handleDatagram(data)
    })
    socket.on('truncatedMessage', () => {
      this.#reopen(new NetlinkError('EMSGSIZE', 'an answer was longer than the buffer'))
    })
    socket.on('error', (error) =>
      this.#reopen(new NetlinkError(error.code, 'netlink socket failed')),
    )
    return socket
  }

  #sendNextBatch(): void {
    if (this.#activeBatch) return
    const pending = this.#queuedBatches.shift()
    if (!pending) return
    this.#activeBatch = pending
    try {
      this.#socket.send(pending.bytes, undefined, (error) => {
        if (error && this.#activeBatch === pending) {
          this.#finishActiveBatch(new NetlinkError(error.code, 'cannot send to the kernel'))
        }
      })
    } catch (thrown) {
      return this.#reopen(toError(thrown))
    }
    this.#startResponseTimeout()
  }

  #handleDatagram(data: Buffer): void {
    const pending = this.#activeBatch
    if (!pending || this.#isReopening) return
    this.#hasReceivedResponse = true
    let ended = false
    try {
      walkMessages(data, (message) => {
        // Skip a message whose sequence number is outside the current batch. It is a late response to a batch that has
        // already failed.
        if (positionInBatch(pending, message.seq) > positionInBatch(pending, pending.lastSeq))
          return
        pending.onResponse(message)
        const isFinalMessage =
          message.type === messageType.error || message.type === messageType.done
        if (isFinalMessage && message.seq === pending.lastSeq) ended = true
      })
    } catch (thrown) {
      return this.#reopen(toError(thrown))
    }
    if (ended) this.#finishActiveBatch()
  }

  #finishActiveBatch(error?: Error): void {
    clearTimeout(this.#responseTimer)
    const pending = this.#activeBatch
    this.#activeBatch = undefined
    if (error) pending?.reject(error)
    else pending?.resolve()
    if (!this.#closed) this.#sendNextBatch()
  }

  /**
   * Starts the response timeout. The request fails only after two timeouts in a row. If this process was suspended,
   * the first timer can fire while the response is still waiting to be read.
   */
  #startResponseTimeout(): void {
    this.#hasReceivedResponse = false
    clearTimeout(this.#responseTimer)
    this.#responseTimer = setTimeout(() => {
      if (this.#hasReceivedResponse) return this.#startResponseTimeout()
      this.#responseTimer = setTimeout(() => {
        if (this.#hasReceivedResponse) return this.#startResponseTimeout()
        this.#reopen(new NetlinkError('ETIMEDOUT', 'no answer from the kernel'))
      }, this.#timeoutMs)
    }, this.#timeoutMs)
  }

  /**
   * Fails the current requests, and reopens the socket with the same netlink port id. The kernel may still be serving
   * the failed dump, and would refuse another dump on the old socket.
   */
  #reopen(error: Error): void {
    if (this.#isReopening) return
    this.#isReopening = true
    clearTimeout(this.#responseTimer)
    waitForListenersToReturn()
      .then(() => {
        this.#isReopening = false
        if (this.#closed) return
        this.#socket.close()
        this.#socket = this.#open(this.portId)
        this.#finishActiveBatch(error)
      })
      .catch((thrown: unknown) => this.#finishActiveBatch(toError(thrown)))
  }
}

/** Returns the kernel's error, or undefined for an acknowledgement and for other messages. */
export function kernelErrorOf(message: NetlinkMessage): string | undefined {
  if (message.type !== messageType.error) return undefined
  const errno = errnoOf(message)
  return errno === 0 ? undefined : errnoToName(errno)
}

export const errnoToName = (errno: number): string => getSystemErrorName(-errno)

export const chunksOf = <T>(all: readonly T[], size: number): T[][] => [
  ...Map.groupBy(all, (_, at) => Math.floor(at / size)).values(),
]

const positionInBatch = ({ firstSeq }: NetlinkRequestBatch, seq: number): number =>
  (seq - firstSeq) >>> 0

const socketClosedError = (): NetlinkError =>
  new NetlinkError('ECANCELED', 'the netlink socket is closed')

const waitForListenersToReturn = (): Promise<void> =>
  new Promise((resolve) => setImmediate(resolve))
