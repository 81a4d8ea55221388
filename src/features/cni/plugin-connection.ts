/**
 * Handles one connection from the CNI plugin: reads the call, sends the response, and waits for the acknowledgement.
 */

import type { Socket } from 'node:net'
import type { Clock } from '../../ports/clock.ts'
import { cniCallBytesMax } from './wire/call.ts'

export interface PluginResponse {
  readonly exitCode: 0 | 1
  readonly text: string
}

export class PluginConnection {
  readonly #socket: Socket
  readonly #disconnection = Promise.withResolvers<false>()
  readonly #acknowledgement = Promise.withResolvers<true>()
  #onData: (chunk: Buffer) => void = () => undefined
  #isGone = false

  constructor(socket: Socket) {
    this.#socket = socket
    socket.on('data', (chunk) => this.#onData(chunk))
    // Just destroy the socket on an error. That emits 'close', and the handler below marks the plugin as gone.
    socket.on('error', () => socket.destroy())
    for (const event of ['end', 'close'] as const) {
      socket.on(event, () => {
        this.#isGone = true
        this.#disconnection.resolve(false)
      })
    }
  }

  /** True once the plugin has exited or was killed, so that a response would reach nobody. */
  get isGone(): boolean {
    return this.#isGone
  }

  /** Returns the body of the call, or undefined if it is incomplete, late or too long. */
  async readCall(clock: Clock): Promise<Buffer | undefined> {
    const body = Promise.withResolvers<Buffer | undefined>()
    const cancel = clock.schedule(clock.now() + requestTimeoutMs, () => body.resolve(undefined))
    const chunks: Buffer[] = []
    let length = 0
    this.#onData = (chunk) => {
      chunks.push(chunk)
      length += chunk.length
      if (length < requestHeaderBytes) return
      const all = chunks.length === 1 ? chunk : Buffer.concat(chunks)
      chunks.splice(0, chunks.length, all)
      const end = requestHeaderBytes + all.readUInt32BE()
      if (end > requestHeaderBytes + cniCallBytesMax || length > end) body.resolve(undefined)
      else if (length === end) body.resolve(all.subarray(requestHeaderBytes))
    }
    const whole = await Promise.race([body.promise, this.#disconnection.promise])
    cancel()
    this.#onData = () => this.#acknowledgement.resolve(true)
    return whole || undefined
  }

  /**
   * Sends the response. Resolves with true once the plugin confirms passing it to the runtime, or with false if the
   * plugin exits first.
   */
  sendResponse({ exitCode, text }: PluginResponse): Promise<boolean> {
    const length = Buffer.byteLength(text)
    const frame = Buffer.alloc(responseHeaderBytes + length)
    frame.writeUInt8(exitCode)
    frame.writeUInt32BE(length, 1)
    frame.write(text, responseHeaderBytes)
    this.#socket.write(frame)
    // Wait until the plugin acknowledges the response or exits. An exit counts as a failure only if it comes first,
    // because the plugin normally exits right after acknowledging.
    return Promise.race([this.#acknowledgement.promise, this.#disconnection.promise])
  }
}

/**
 * How long the agent waits for the CNI plugin to send its request. This is longer than the plugin's own timeout of 2
 * s.
 */
const requestTimeoutMs = 5_000
const requestHeaderBytes = 4
const responseHeaderBytes = 5
