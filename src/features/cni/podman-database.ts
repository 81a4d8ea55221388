/** Reads what podman has stored about a container. */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessageOf } from '../../ports/errors.ts'
import {
  type JsonObject,
  objectOrEmpty,
  parseObjectOrEmpty,
} from '../../wire/files/foreign-json.ts'

const storageConfPath = '/etc/containers/storage.conf'
const defaultGraphRoot = '/var/lib/containers/storage'
/**
 * How to retry while podman has its database locked. All tries together must fit within the CNI plugin's 2 s timeout.
 */
const retryWhileLocked = { tries: 30, pauseMs: 10 }
const sqliteErrorCodes = { unknownTable: 1, busy: 5 }

export class PodmanReadFailure {
  /** The error message, which names the database file and the cause. */
  readonly message: string
  readonly isLocked: boolean

  constructor(file: string, thrown: unknown) {
    this.message = `${file} (${errorMessageOf(thrown)})`
    this.isLocked = objectOrEmpty(thrown).errcode === sqliteErrorCodes.busy
  }
}

/** Reads the containers' rows from a podman table, by container id. Unknown containers are omitted. */
export async function readPodmanRows(
  table: 'ContainerConfig' | 'ContainerState',
  ids: readonly string[],
): Promise<Map<string, JsonObject> | PodmanReadFailure> {
  if (ids.length === 0) return new Map()
  const file = join(await readGraphRoot(), 'db.sql')
  // The SQLite file may not exist. podman used another database before 4.8, and upgraded installations keep using that
  // one.
  if (!existsSync(file)) return new Map()
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
  for (let tries = 1; ; tries += 1) {
    try {
      using database = new DatabaseSync(file, { readOnly: true })
      const rows = database
        .prepare(
          `SELECT ID, CAST(JSON AS TEXT) AS text FROM ${table} WHERE ID IN (SELECT value FROM json_each(?))`,
        )
        .all(JSON.stringify(ids))
      return new Map(rows.map(({ ID, text }) => [String(ID), parseObjectOrEmpty(String(text))]))
    } catch (thrown) {
      const { errcode } = objectOrEmpty(thrown)
      if (errcode === sqliteErrorCodes.unknownTable) return new Map()
      if (errcode !== sqliteErrorCodes.busy || tries === retryWhileLocked.tries)
        return new PodmanReadFailure(file, thrown)
    }
    await sleep(retryWhileLocked.pauseMs)
  }
}

async function readGraphRoot(): Promise<string> {
  const text = await readFile(storageConfPath, 'utf8').catch(() => '')
  return /^\s*graphroot\s*=\s*["']([^"']+)/m.exec(text)?.[1] ?? defaultGraphRoot
}
