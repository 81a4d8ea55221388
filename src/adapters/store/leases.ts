/** Stores leases in the file `leases` of the state directory, using a worker thread. */

import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import type { StoredLeases } from '../../core/addresses/lease.ts'
import type { ProblemReport } from '../../core/event.ts'
import type { NodeId } from '../../core/records/record.ts'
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
const program = new URL(`./lease-worker${extname(import.meta.url)}`, import.meta.url)

/**
 * The heap limits of the worker thread that runs the lease database. The heap must be large enough to load all leases
 * at startup. Later it holds only one batch of changes at a time.
 */
const resourceLimits = { maxOldGenerationSizeMb: 256, maxYoungGenerationSizeMb: 2 }

const closeMs = 2_000

export interface OpenedLeaseStore {
  /** The stored leases, or an error message with advice if they cannot be read. */
  readonly stored: StoredLeases | string
  readonly store: LeaseStore
  /** Sets the callback that receives storage problems. */
  report(deliver: (report: ProblemReport) => void): void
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
  const setup: LeaseDatabaseOptions = { file: join(directory, 'leases'), owner, mustExist }
  const thread = new LeaseThread(setup)
  // The database's worker thread takes 20 MB of memory. If there is no lease file to read, do not start the thread
  // until the first write.
  const isNew = !mustExist && !existsSync(setup.file)
  return {
    stored: isNew ? { leases: [], resting: [] } : await thread.start(),
    store: {
      commit: (changes) => thread.write({ type: 'commit', changes }),
      replace: (changes) => thread.write({ type: 'replace', changes }),
    },
    report: (to) => {
      thread.deliver = to
    },
    close: () => thread.close(),
  }
}

class LeaseThread {
  deliver: (report: ProblemReport) => void = () => undefined
  readonly #setup: LeaseDatabaseOptions
  #worker: Worker | undefined
  #waiting: { resolve(): void; reject(error: Error): void } | undefined

  constructor(setup: LeaseDatabaseOptions) {
    this.#setup = setup
  }

  /**
   * Starts the database worker thread. Resolves with the stored leases, or with an error message if they cannot be
   * read.
   */
  start(): Promise<StoredLeases | string> {
    const worker = new Worker(program, {
      workerData: this.#setup,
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
        else if (message.type === 'stuck') this.deliver(report(message.reason, true))
        else {
          this.deliver(report('', false))
          this.#settle(message.error)
        }
      })
      worker.on('error', (error) => {
        resolve(`the thread that reads them failed: ${error.message}`)
        this.#settle(error.message)
      })
    })
  }

  write(message: LeaseWorkerRequest): Promise<void> {
    // Do not wait for the worker thread to start. If it fails to start, the promise below rejects.
    if (!this.#worker) void this.start()
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject }
      this.#worker?.postMessage(message)
    })
  }

  async close(): Promise<void> {
    if (!this.#worker) return
    const written = this.#waiting ? once(this.#worker, 'message') : undefined
    // Wait for a write in progress to finish, but only for `closeMs`, in case the disk hangs.
    await Promise.race([written, sleep(closeMs, undefined, { ref: false })])
    await this.#worker.terminate()
  }

  #settle(error: string | undefined): void {
    const waited = this.#waiting
    this.#waiting = undefined
    if (error === undefined) waited?.resolve()
    else waited?.reject(new Error(error))
  }
}

const report = (reason: string, active: boolean): ProblemReport => ({
  code: 'store-unwritable',
  subject: 'leases',
  reason,
  active,
})
