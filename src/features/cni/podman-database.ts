/** Reads what podman has stored about a container. */

import { existsSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessageOf } from '../../ports/errors.ts'
import {
  type JsonObject,
  objectOrEmpty,
  parseObjectOrEmpty,
} from '../../wire/files/foreign-json.ts'
import { findPodmanDatabaseDirectories } from './podman-storage.ts'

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

/**
 * Reads the rows for the containers `ids`, by container id. Unknown containers are omitted. The result is empty if
 * there is no SQLite file, as in installations from before podman 4.8.
 */
export async function readPodmanRows(
  kind: keyof typeof queries,
  ids: readonly string[],
): Promise<Map<string, JsonObject> | PodmanReadFailure> {
  if (ids.length === 0) return new Map()
  const roots = await findPodmanDatabaseDirectories().catch(
    (thrown) => new PodmanReadFailure("podman's storage.conf", thrown),
  )
  if (roots instanceof PodmanReadFailure) return roots
  for (const file of roots.map((root) => join(root, 'db.sql')).filter(existsSync)) {
    const rows = await runQuery(file, queries[kind], ids)
    if (rows instanceof PodmanReadFailure || rows.size > 0) return rows
  }
  return new Map()
}

/** Returns a function whose result changes whenever podman writes its database. */
export async function followPodmanDatabase(): Promise<() => string> {
  const directories = await findPodmanDatabaseDirectories().catch(() => [])
  const files = directories.map((each) => join(each, 'db.sql')).filter(existsSync)
  const changedAt = (file: string) => statSync(file, { throwIfNoEntry: false })?.mtimeMs
  return () => files.flatMap((file) => [changedAt(file), changedAt(`${file}-wal`)]).join()
}

/**
 * False for two installations that work without labels: an agent in a container that sees nothing of podman, and a
 * podman that still uses BoltDB.
 */
export const isPodmanDatabaseExpected = async (): Promise<boolean> =>
  existsSync('/etc/containers') &&
  !(await findPodmanDatabaseDirectories().catch(() => [])).some((root) =>
    existsSync(join(root, 'libpod/bolt_state.db')),
  )

const queries = {
  /** The container's configuration, with the labels of its pod as `podLabels`. */
  config: `SELECT c.ID, json_set(CAST(c.JSON AS TEXT), '$.podLabels', CAST(p.JSON AS TEXT) -> '$.labels') AS text
    FROM ContainerConfig c LEFT JOIN PodConfig p ON p.ID = c.PodID WHERE c.ID`,
  state: 'SELECT ID, CAST(JSON AS TEXT) AS text FROM ContainerState WHERE ID',
  /** The configurations of the containers that depend on the given ones, for example for their network. */
  dependents: `SELECT ID, CAST(JSON AS TEXT) AS text
    FROM ContainerDependency JOIN ContainerConfig USING (ID) WHERE DependencyID`,
}

/** `query` must end with the column that is compared with `ids`. */
async function runQuery(
  file: string,
  query: string,
  ids: readonly string[],
): Promise<Map<string, JsonObject> | PodmanReadFailure> {
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
  for (let tries = 1; ; tries += 1) {
    try {
      using database = new DatabaseSync(file, { readOnly: true })
      const rows = database
        .prepare(`${query} IN (SELECT value FROM json_each(?))`)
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
