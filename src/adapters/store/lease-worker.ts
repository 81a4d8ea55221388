/** The thread that writes leases, so that a hanging disk cannot block gossip or routes. */

import { existsSync, renameSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import type { LeaseChange } from '../../core/addresses/lease.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import {
  LeaseDatabase,
  type LeaseDatabaseOptions,
  type LeaseWorkerMessage,
  type LeaseWorkerRequest,
} from './lease-database.ts'

const reopenRetryDelayMs = 500

const databaseOptions = workerData as LeaseDatabaseOptions
let database: LeaseDatabase | undefined
/** True if no lease has ever been granted and the database file does not exist yet. */
let isNewDatabase = false

const send = (message: LeaseWorkerMessage): void => parentPort?.postMessage(message)

parentPort?.on('message', ({ type, changes }: LeaseWorkerRequest) => {
  // Not awaited, because `commit` posts its result to the main thread.
  void commit(changes, type === 'replace')
})
try {
  database = LeaseDatabase.open(databaseOptions)
  send({ type: 'opened', stored: database.read() })
} catch (error) {
  database?.close()
  database = undefined
  isNewDatabase = !(databaseOptions.mustExist || existsSync(databaseOptions.file))
  if (isNewDatabase) send({ type: 'opened', stored: { leases: [], resting: [] } })
  else send({ type: 'unreadable', reason: errorMessageOf(error) })
}

async function commit(
  changes: readonly LeaseChange[],
  shouldReplaceDatabase: boolean,
): Promise<void> {
  try {
    if (shouldReplaceDatabase) moveDatabaseAside(databaseOptions.file)
    database ??= LeaseDatabase.open({
      ...databaseOptions,
      mustExist: !(shouldReplaceDatabase || isNewDatabase),
    })
    isNewDatabase = false
  } catch (error) {
    return send({ type: 'committed', error: errorMessageOf(error) })
  }
  const batch = database.lastBatchNumber + 1
  try {
    database.commit(changes, batch)
    send({ type: 'committed' })
  } catch (error) {
    // The commit may have reached the disk despite the error, so reopen the database to find out. After a disk error,
    // neither SQLite's state nor the kernel's cache can be trusted.
    database.close()
    database = undefined
    const wasCommitted = (await reopenAndReadBatchNumber(error)) === batch
    send({ type: 'committed', error: wasCommitted ? undefined : errorMessageOf(error) })
  }
}

/**
 * Reopens the database, retrying until that succeeds. Returns the number of the last batch of writes that it contains.
 */
async function reopenAndReadBatchNumber(cause: unknown): Promise<number> {
  for (let isFirst = true; ; isFirst = false) {
    try {
      database = LeaseDatabase.open({ ...databaseOptions, mustExist: true })
      return database.lastBatchNumber
    } catch (error) {
      if (isFirst)
        send({ type: 'stuck', reason: `${errorMessageOf(cause)}; ${errorMessageOf(error)}` })
      await sleep(reopenRetryDelayMs)
    }
  }
}

/** Renames an unreadable database to an unused name, together with its WAL and shared-memory files. */
function moveDatabaseAside(file: string): void {
  let number = 1
  while (existsSync(`${file}.unreadable-${number}`)) number += 1
  for (const suffix of ['', '-wal', '-shm']) {
    if (existsSync(`${file}${suffix}`)) {
      renameSync(`${file}${suffix}`, `${file}.unreadable-${number}${suffix}`)
    }
  }
}
