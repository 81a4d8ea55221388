/**
 * Supervises the monitor, the child process that receives netlink notifications. Restarts it when it exits, and reports
 * lost notifications.
 */

import { existsSync } from 'node:fs'
import { extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { KernelNotificationQueue, type NotificationBatch } from './kernel-notification-queue.ts'
import { encodeNetlinkMonitorConfig, type NetlinkMonitorConfig } from './monitor-config.ts'
import {
  type MonitorExitStatus,
  type NetlinkMonitorCallbacks,
  NetlinkMonitorProcess,
} from './monitor-process.ts'

export interface MonitorHandlers {
  /** Returns the monitor's configuration (`config`) and the sequence number of the agent's last route write (`seq`). */
  readonly currentSetup: () => {
    readonly config: Omit<NetlinkMonitorConfig, 'readsRoutes'>
    readonly seq: number
  }
  /** Called when notifications are pending. It is not called again until `takeBatch` has been called. */
  readonly onNotifications: (takeBatch: () => NotificationBatch) => void
  /**
   * Called once the monitor process is running. `seq` is the sequence number of the agent's last write before
   * monitoring began. `lossReason` is set if notifications may have been lost.
   */
  readonly onReady: (seq: number, lossReason: string | undefined) => void
  readonly report: (report: ProblemReport) => void
}

/**
 * Returns the path of `starling-monitor`, the bundled C program that receives netlink notifications. Returns an empty
 * string if there is no build for this architecture.
 */
export function nativeMonitorPath(): string {
  const dist = extname(import.meta.filename) === '.ts' ? '../../../dist' : '.'
  const folder = join(import.meta.dirname, dist, 'native', `linux-${process.arch}`)
  const program = join(folder, 'starling-monitor')
  return existsSync(program) ? program : ''
}

/**
 * The receive buffer space to budget per route notification. A notification takes 0.8 KiB. That is doubled to leave
 * room for other programs' changes.
 */
const bytesPerNotification = 1_664

/** The crash count is reset once the monitor process has run for this long. */
const stableUptimeMs = 10_000
/**
 * The monitor process can crash when its receive buffer overruns. After more than this many crashes in a row, the
 * agent reports a problem. It clears the problem once a restarted monitor stays up.
 */
const crashesTolerated = 2
const restartBackoff: Backoff = { minMs: 50, maxMs: 5_000 }
const pauseAckTimeoutMs = 100

export class KernelMonitor {
  #program: string
  /** True once any monitor process has started successfully. */
  #hasEverStarted = false
  readonly #handlers: MonitorHandlers
  readonly #queue = new KernelNotificationQueue()
  #process: NetlinkMonitorProcess | undefined
  /**
   * The latest configuration update sent to the monitor process. Concurrent callers use it to tell whether someone is
   * already waiting for the same update.
   */
  #latestConfigUpdate: Promise<unknown> | undefined
  #isAnnounced = false
  #readsRoutes = true
  #isPausing = false
  /** How many notifications fit into the receive buffer. 0 until the monitor is ready. */
  #capacity = 0
  #crashes = 0
  #isProblemReported = false
  #timer: NodeJS.Timeout | undefined
  #isStopped = false

  /**
   * `program` is the path of the native helper that receives netlink notifications. If it is empty, a helper written
   * for Node is used instead.
   */
  constructor(program: string, handlers: MonitorHandlers) {
    this.#program = program
    this.#handlers = handlers
  }

  get capacity(): number {
    return this.#capacity
  }

  /**
   * Starts the child process that receives netlink notifications. Resolves when it is ready, or when the first attempt
   * to start it has failed.
   */
  start(): Promise<void> {
    return this.#spawn(undefined)
  }

  /**
   * Sends the updated list of watched prefixes to the monitor. Resolves when the monitor has applied the list or has
   * exited. After an exit the agent rereads all routes, so no change is missed.
   */
  async updateWatchedPrefixes(): Promise<void> {
    await this.#process?.updateConfig()
  }

  /**
   * Stops reading all route notifications until `resume`, including those caused by other programs. Returns false if
   * the monitor cannot be paused.
   */
  async pause(): Promise<boolean> {
    // Do not pause a monitor that is not ready (`#capacity` is 0), or that has yet to acknowledge an earlier pause and
    // so may be suspended. Writing routes without a pause is safe: at worst the monitor's buffer overruns, and the
    // agent rereads all routes.
    if (this.#capacity === 0 || this.#isPausing) return false
    this.#isPausing = true
    this.#readsRoutes = false
    const paused = this.#process?.updateConfig().then(() => {
      this.#isPausing = false
    })
    await Promise.race([paused, sleep(pauseAckTimeoutMs, undefined, { ref: false })])
    return true
  }

  resume(reason: string): void {
    this.#readsRoutes = true
    // Tell the monitor process to report route changes again. Skip this if the process is not running (`#capacity` is
    // 0), because a new process reports them by default.
    if (this.#capacity > 0) void this.#configureAndSignalReady(reason)
  }

  async stop(): Promise<void> {
    clearTimeout(this.#timer)
    this.#isStopped = true
    await this.#process?.kill()
  }

  #spawn(lossReason: string | undefined): Promise<void> {
    this.#queue.clear()
    this.#readsRoutes = true
    const handlers: NetlinkMonitorCallbacks = {
      encodeConfig: () =>
        encodeNetlinkMonitorConfig({
          ...this.#handlers.currentSetup().config,
          readsRoutes: this.#readsRoutes,
        }),
      onMessage: (message) => this.#queue.offer(message),
      onChunkEnd: () => this.#announcePending(),
      onOverrun: () => {
        this.#queue.clear()
        void this.#configureAndSignalReady('receive overrun')
      },
      onExit: (end) => this.#handleExit(end),
    }
    try {
      this.#process = new NetlinkMonitorProcess(this.#program, handlers)
    } catch (thrown) {
      // Treat a synchronous `spawn` error as an exit of the monitor. Other spawn errors arrive later, as events.
      this.#handleExit({ code: null, signal: null, stderr: errorMessageOf(thrown) })
    }
    return this.#configureAndSignalReady(lossReason)
  }

  /**
   * Sends the monitor process its configuration, waits until the process has applied it, and calls the `onReady`
   * handler. If netlink notifications may have been lost, `lossReason` gives the reason.
   */
  async #configureAndSignalReady(lossReason: string | undefined): Promise<void> {
    const { seq } = this.#handlers.currentSetup()
    const update = this.#process?.updateConfig()
    // If an earlier call is waiting for the same update, let only that call invoke `onReady`. Each `onReady` makes the
    // agent reread the kernel's state.
    if (update === this.#latestConfigUpdate) return void (await update)
    this.#latestConfigUpdate = update
    const receiveBytes = await update
    if (receiveBytes === undefined || this.#isStopped) return
    this.#hasEverStarted = true
    this.#queue.skipOwnWritesUpTo(seq)
    this.#capacity = Math.floor(receiveBytes / bytesPerNotification)
    this.#handlers.onReady(seq, lossReason)
    if (this.#crashes <= crashesTolerated) this.#clearProblem()
    clearTimeout(this.#timer)
    if (this.#crashes === 0) return
    this.#timer = setTimeout(() => {
      this.#crashes = 0
      this.#clearProblem()
    }, stableUptimeMs).unref()
  }

  #announcePending(): void {
    if (this.#isAnnounced || this.#isStopped || !this.#queue.hasPending) return
    this.#isAnnounced = true
    this.#handlers.onNotifications(() => {
      this.#isAnnounced = false
      return this.#queue.takeBatch()
    })
  }

  #handleExit(end: MonitorExitStatus): void {
    this.#process = undefined
    this.#capacity = 0
    clearTimeout(this.#timer)
    if (this.#isStopped) return
    if (!this.#hasEverStarted && this.#program !== '') {
      // Fall back to Node: the native monitor cannot run here, for example on a `noexec` mount.
      this.#program = ''
      void this.#spawn(describeExit(end))
      return
    }
    this.#crashes += 1
    // SIGABRT means that the receive buffer overran. The Node monitor's netlink library aborts for no other reason.
    const isOverrun = end.signal === 'SIGABRT'
    const lossReason = isOverrun ? 'receive overrun' : `the monitor ended: ${describeExit(end)}`
    if (!isOverrun || this.#crashes > crashesTolerated) {
      this.#isProblemReported = true
      this.#reportProblem(isOverrun ? 'receive overruns, one after the other' : describeExit(end))
    }
    this.#timer = setTimeout(() => this.#spawn(lossReason), restartDelayMs(this.#crashes))
  }

  #clearProblem(): void {
    if (!this.#isProblemReported) return
    this.#isProblemReported = false
    this.#reportProblem('')
  }

  #reportProblem(reason: string): void {
    const active = this.#isProblemReported
    this.#handlers.report({ code: 'monitor-died', subject: 'kernel monitor', reason, active })
  }
}

/**
 * The delay before restarting a crashed monitor. The first restart is immediate, to recover quickly from a one-off
 * receive buffer overrun.
 */
const restartDelayMs = (crashes: number): number =>
  crashes === 1 ? 0 : backoffMs(restartBackoff, crashes - 1)

function describeExit({ code, signal, stderr }: MonitorExitStatus): string {
  const how = signal === null ? `exit code ${code}` : signal
  const firstLine = stderr.trim().split('\n')[0]
  return firstLine ? `${how} (${firstLine})` : how
}
