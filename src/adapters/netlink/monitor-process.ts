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
  readonly order: () => Buffer
  /** Called when the monitor's receive buffer overran and notifications were lost. */
  readonly overrun: () => void
  readonly message: (message: NetlinkMessage) => void
  /** Called after each chunk of the monitor's output, once all its complete messages have been delivered. */
  readonly rest: () => void
  readonly ended: (end: MonitorExitStatus) => void
}

export interface MonitorExitStatus {
  readonly code: number | null
  readonly signal: string | null
  /** The tail of the process's stderr, which may explain an abort. */
  readonly stderr: string
}

type PendingAck = PromiseWithResolvers<number | undefined>

type Subject = 'routes' | 'nftables'

/**
 * The path of the script that implements the netlink monitor in Node.js. It has this file's extension: `.ts` in the
 * sources, `.js` when compiled.
 */
const child = fileURLToPath(new URL(`./monitor-child${extname(import.meta.url)}`, import.meta.url))
const childFlags = [
  '--max-old-space-size=64',
  '--max-semi-space-size=1',
  '--v8-pool-size=1',
  '--no-warnings',
]

const stderrMax = 2_048

export class NetlinkMonitorProcess {
  readonly #handlers: NetlinkMonitorCallbacks
  readonly #process: ChildProcess
  /** The start of an incomplete message. */
  #part: Buffer = Buffer.alloc(0)
  /** The configuration update that awaits acknowledgement, and the update queued after it. */
  #pending: PendingAck | undefined
  #next: PendingAck | undefined

  /** `program` is the path of the native monitor, or an empty string for the Node fallback. */
  constructor(program: string, handlers: NetlinkMonitorCallbacks, subject: Subject = 'routes') {
    this.#handlers = handlers
    const [file, ...words] = program ? [program] : [process.execPath, ...childFlags, child]
    this.#process = spawn(file, [...words, subject], { stdio: ['pipe', 'pipe', 'pipe'] })
    this.#listen()
  }

  /**
   * Sends the current configuration to the monitor process, and waits until it is applied. Resolves with the size of
   * the monitor's receive buffer, or with undefined if the monitor has exited. Calls made while an update is in flight
   * are combined into one further update.
   */
  order(): Promise<number | undefined> {
    this.#next ??= Promise.withResolvers()
    const { promise } = this.#next
    if (!this.#pending) this.#sendConfig()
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
      tail = `${tail}${text}`.slice(-stderrMax)
    })
    // Save the error message for the `close` handler. `close` is emitted even after a failed spawn, but does not say
    // what went wrong.
    this.#process.on('error', (error) => {
      tail = error.message
    })
    this.#process.on('close', (code, signal) => {
      this.#handlers.ended({ code, signal, stderr: tail })
      this.#pending?.resolve(undefined)
      this.#next?.resolve(undefined)
    })
  }

  #sendConfig(): void {
    this.#pending = this.#next
    this.#next = undefined
    this.#process.stdin?.write(this.#handlers.order())
  }

  #receive(bytes: Buffer): void {
    const data = this.#part.length === 0 ? bytes : Buffer.concat([this.#part, bytes])
    const end = endOfWhole(data)
    this.#part = data.subarray(end)
    walkMessages(data.subarray(0, end), (message) => {
      if (message.type === messageType.done) this.#acknowledged(message.port)
      else if (message.type === messageType.overrun) this.#handlers.overrun()
      else this.#handlers.message(message)
    })
    this.#handlers.rest()
  }

  #acknowledged(receiveBytes: number): void {
    this.#pending?.resolve(receiveBytes)
    this.#pending = undefined
    if (this.#next) this.#sendConfig()
  }
}

function endOfWhole(data: Buffer): number {
  let end = 0
  while (end + netlinkHeaderLength <= data.length) {
    const next = end + ((data.readUInt32LE(end) + 3) & ~3)
    if (next > data.length || next === end) break
    end = next
  }
  return end
}
