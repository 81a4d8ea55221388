/**
 * Runs one monitor, the child process that passes netlink notifications to the agent. It is either
 * native/starling-monitor.c or a Node fallback.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { extname } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type NetlinkMessage, walkMessages } from './message.ts'
import { messageType, netlinkHeaderLength } from './rtnetlink.ts'

export interface NetlinkMonitorCallbacks {
  /** Returns the monitor's current configuration, encoded. Called just before each send to the monitor process. */
  readonly encodeConfig: () => Buffer
  /** Called when the monitor's receive buffer overran and notifications were lost. */
  readonly onOverrun: () => void
  readonly onMessage: (message: NetlinkMessage) => void
  /** Called after each chunk of the monitor's output, once all its complete messages have been delivered. */
  readonly onChunkEnd: () => void
  readonly onExit: (end: MonitorExitStatus) => void
}

export interface MonitorExitStatus {
  readonly code: number | null
  readonly signal: string | null
  /** The tail of the process's stderr, which may explain an abort. */
  readonly stderr: string
}

type PendingAck = PromiseWithResolvers<number | undefined>

type MonitorMode = 'routes' | 'nftables'

/**
 * The path of the script that implements the netlink monitor in Node.js. It has this file's extension: `.ts` in the
 * sources, `.js` when compiled.
 */
const fallbackScriptPath = fileURLToPath(
  new URL(`./monitor-child${extname(import.meta.url)}`, import.meta.url),
)
const fallbackNodeFlags = [
  '--max-old-space-size=64',
  '--max-semi-space-size=1',
  '--v8-pool-size=1',
  '--no-warnings',
]

const stderrTailLength = 2_048

export class NetlinkMonitorProcess {
  readonly #handlers: NetlinkMonitorCallbacks
  readonly #process: ChildProcess
  /** The start of an incomplete message. */
  #partialMessage: Buffer = Buffer.alloc(0)
  /** The configuration update that awaits acknowledgement, and the update queued after it. */
  #pendingUpdate: PendingAck | undefined
  #queuedUpdate: PendingAck | undefined

  /** `program` is the path of the native monitor, or an empty string for the Node fallback. */
  constructor(program: string, handlers: NetlinkMonitorCallbacks, mode: MonitorMode = 'routes') {
    this.#handlers = handlers
    const [file, ...words] = program
      ? [program]
      : [process.execPath, ...fallbackNodeFlags, fallbackScriptPath]
    this.#process = spawn(file, [...words, mode], { stdio: ['pipe', 'pipe', 'pipe'] })
    this.#listen()
  }

  /**
   * Sends the current configuration to the monitor process, and waits until it is applied. Resolves with the size of
   * the monitor's receive buffer, or with undefined if the monitor has exited. Calls made while an update is in flight
   * are combined into one further update.
   */
  updateConfig(): Promise<number | undefined> {
    this.#queuedUpdate ??= Promise.withResolvers()
    const { promise } = this.#queuedUpdate
    if (!this.#pendingUpdate) this.#sendConfig()
    return promise
  }

  /**
   * Kills the monitor and waits for it to exit. Uses SIGKILL, because the monitor has no state to save and a stopped
   * process reacts to no other signal.
   */
  kill(): Promise<void> {
    this.#process.kill('SIGKILL')
    return new Promise((resolve) => this.#process.once('close', () => resolve()))
  }

  #listen(): void {
    const { stdin, stdout, stderr } = this.#process
    let tail = ''
    // Ignore write errors, which mean that the monitor is exiting. The `close` handler deals with the exit, and the
    // next monitor gets the full configuration.
    stdin?.on('error', () => undefined)
    stdout?.on('data', (bytes: Buffer) => this.#receive(bytes))
    stderr?.setEncoding('utf8').on('data', (text: string) => {
      tail = `${tail}${text}`.slice(-stderrTailLength)
    })
    // Save the error message for the `close` handler. `close` is emitted even after a failed spawn, but does not say
    // what went wrong.
    this.#process.on('error', (error) => {
      tail = error.message
    })
    this.#process.on('close', (code, signal) => {
      this.#handlers.onExit({ code, signal, stderr: tail })
      this.#pendingUpdate?.resolve(undefined)
      this.#queuedUpdate?.resolve(undefined)
    })
  }

  #sendConfig(): void {
    this.#pendingUpdate = this.#queuedUpdate
    this.#queuedUpdate = undefined
    this.#process.stdin?.write(this.#handlers.encodeConfig())
  }

  #receive(bytes: Buffer): void {
    const data =
      this.#partialMessage.length === 0 ? bytes : Buffer.concat([this.#partialMessage, bytes])
    const end = endOfCompleteMessages(data)
    this.#partialMessage = data.subarray(end)
    walkMessages(data.subarray(0, end), (message) => {
      if (message.type === messageType.done) this.#handleAck(message.port)
      else if (message.type === messageType.overrun) this.#handlers.onOverrun()
      else this.#handlers.onMessage(message)
    })
    this.#handlers.onChunkEnd()
  }

  #handleAck(receiveBytes: number): void {
    this.#pendingUpdate?.resolve(receiveBytes)
    this.#pendingUpdate = undefined
    if (this.#queuedUpdate) this.#sendConfig()
  }
}

function endOfCompleteMessages(data: Buffer): number {
  let end = 0
  while (end + netlinkHeaderLength <= data.length) {
    const next = end + ((data.readUInt32LE(end) + 3) & ~3)
    if (next > data.length || next === end) break
    end = next
  }
  return end
}
