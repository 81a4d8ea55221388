/** Reads what podman has stored about a container. */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { reasonOf } from '../../ports/thrown.ts'
import { type JsonObject, objectIn, objectOf } from '../../wire/files/foreign-json.ts'

const storageConf = '/etc/containers/storage.conf'
const usualRoot = '/var/lib/containers/storage'
/** podman locks the file while it writes. The plugin waits two seconds in all. */
const busy = { tries: 30, pauseMs: 10 }
const sqlite = { unknownTable: 1, busy: 5 }

export class Unreadable {
  /** Names the file and the cause. */
  readonly text: string
  readonly isLocked: boolean

  constructor(file: string, thrown: unknown) {
    this.text = `${file} (${reasonOf(thrown)})`
    this.isLocked = objectOf(thrown).errcode === sqlite.busy
  }
}

/** Empty without a database that has the container. */
export async function readPodman(
  table: 'ContainerConfig' | 'ContainerState',
  id: string,
): Promise<JsonObject | Unreadable> {
  const file = join(await graphRoot(), 'db.sql')
  // podman kept another kind of database before version 4.8, and still does after an upgrade.
  if (!existsSync(file)) return {}
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
  for (let tries = 1; ; tries += 1) {
    try {
      using database = new DatabaseSync(file, { readOnly: true })
      const row = database
        .prepare(`SELECT CAST(JSON AS TEXT) AS text FROM ${table} WHERE ID = ?`)
        .get(id)
      return objectIn(String(row?.text ?? ''))
    } catch (thrown) {
      const { errcode } = objectOf(thrown)
      if (errcode === sqlite.unknownTable) return {}
      if (errcode !== sqlite.busy || tries === busy.tries) return new Unreadable(file, thrown)
    }
    await sleep(busy.pauseMs)
  }
}

async function graphRoot(): Promise<string> {
  const text = await readFile(storageConf, 'utf8').catch(() => '')
  return /^\s*graphroot\s*=\s*["']([^"']+)/m.exec(text)?.[1] ?? usualRoot
}
