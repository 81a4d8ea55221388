/** Stores leases in the file `leases` of the state directory, using a worker thread. */

import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import type { StoredLeases } from '../../core/addresses/lease.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { LeaseStore } from '../../ports/store.ts'
import type {
  LeaseDatabaseOptions,
  LeaseWorkerMessage,
  LeaseWorkerRequest,
} from './lease-database.ts'

/**
 * The script of the worker thread that runs the lease database. It has the same extension as this file: `.ts` in the
 * sources, `.js` when compiled.
 */
const workerScriptUrl = new URL(`./lease-worker${extname(import.meta.url)}`, import.meta.url)

/**
 * The heap limits of the worker thread that runs the lease database. The heap must be large enough to load all leases
 * at startup. Later it holds only one batch of changes at a time.
 */
const resourceLimits = { maxOldGenerationSizeMb: 256, maxYoungGenerationSizeMb: 2 }

const closeTimeoutMs = 2_000

export interface OpenedLeaseStore {
  /** The stored leases, or an error message with advice if they cannot be read. */
  readonly stored: StoredLeases | string
  readonly store: LeaseStore
  /** Sets the callback that receives storage problems. */
  setProblemListener(listener: (report: ProblemReport) => void): void
  close(): Promise<void>
}

/**
 * Opens the lease store. `mustExist` is true if leases were granted before, in which case a missing file means data
 * loss.
 */
export async function openLeaseStore(
  directory: string,
  owner: NodeId,
  mustExist: boolean,
): Promise<OpenedLeaseStore> {
  const options: LeaseDatabaseOptions = { file: join(directory, 'leases'), owner, mustExist }
  const thread = new LeaseThread(options)
  // The database's worker thread takes 20 MB of memory. If there is no lease file to read, do not start the thread
  // until the first write.
  const isNew = !mustExist && !existsSync(options.file)
  return {
    stored: isNew ? { leases: [], resting: [] } : await thread.start(),
    store: {
      commit: (changes) => thread.write({ type: 'commit', changes }),
      replace: (changes) => thread.write({ type: 'replace', changes }),
    },
    setProblemListener: (to) => {
      thread.reportProblem = to
    },
    close: () => thread.close(),
  }
}

class LeaseThread {
  reportProblem: (report: ProblemReport) => void = () => undefined
  readonly #options: LeaseDatabaseOptions
  #worker: Worker | undefined
  #pendingWrite: { resolve(): void; reject(error: Error): void } | undefined

  constructor(options: LeaseDatabaseOptions) {
    this.#options = options
  }

  /**
   * Starts the database worker thread. Resolves with the stored leases, or with an error message if they cannot be
   * read.
   */
  start(): Promise<StoredLeases | string> {
    const worker = new Worker(workerScriptUrl, {
      workerData: this.#options,
      resourceLimits,
      execArgv: ['--no-warnings'],
    })
    this.#worker = worker
    // Unref the worker, so that it does not keep the process alive while it waits for a hung disk.
    worker.unref()
    return new Promise((resolve) => {
      worker.on('message', (message: LeaseWorkerMessage) => {
        if (message.type === 'opened') resolve(message.stored)
        else if (message.type === 'unreadable') resolve(message.reason)
        else if (message.type === 'stuck')
          this.reportProblem(unwritableStoreReport(message.reason, true))
        else {
          this.reportProblem(unwritableStoreReport('', false))
          this.#settlePendingWrite(message.error)
        }
      })
      worker.on('error', (error) => {
        // The thread has died. The next write starts a new one.
        this.#worker = undefined
        resolve(`the thread that reads them failed: ${error.message}`)
        this.#settlePendingWrite(error.message)
      })
    })
  }

  write(message: LeaseWorkerRequest): Promise<void> {
    // Do not wait for the worker thread to start. If it fails to start, the promise below rejects.
    if (!this.#worker) void this.start()
    return new Promise((resolve, reject) => {
      this.#pendingWrite = { resolve, reject }
      this.#worker?.postMessage(message)
    })
  }

  async close(): Promise<void> {
    if (!this.#worker) return
    const written = this.#pendingWrite ? once(this.#worker, 'message') : undefined
    // Wait for a write in progress to finish, but only for `closeTimeoutMs`, in case the disk hangs.
    await Promise.race([written, sleep(closeTimeoutMs, undefined, { ref: false })])
    await this.#worker.terminate()
  }

  #settlePendingWrite(error: string | undefined): void {
    const waited = this.#pendingWrite
    this.#pendingWrite = undefined
    if (error === undefined) waited?.resolve()
    else waited?.reject(new Error(error))
  }
}

const unwritableStoreReport = (reason: string, active: boolean): ProblemReport => ({
  code: 'store-unwritable',
  subject: 'leases',
  reason,
  active,
})
