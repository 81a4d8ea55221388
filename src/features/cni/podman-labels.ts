/**
 * Completes a container's description from podman's database. netavark passes no labels, and `podman inspect` would wait
 * for the lock that podman holds during the call.
 */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { containerNaming } from '../../core/addresses/naming.ts'
import { starlingLabels, workloadOf } from '../../core/addresses/workload.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { asTexts, type JsonObject, objectIn, objectOf } from '../../wire/files/foreign-json.ts'
import type { Description } from './wire/description.ts'
import { Failure } from './wire/failure.ts'

const storageConf = '/etc/containers/storage.conf'
const usualRoot = '/var/lib/containers/storage'
/** podman locks the file while it writes. The plugin waits two seconds in all. */
const busy = { tries: 30, pauseMs: 10 }
const sqlite = { unknownTable: 1, busy: 5 }

/** Without a database that has the container, the description stays as it is. */
export async function withPodmanLabels<T extends Description>(
  described: T,
  id: string,
): Promise<T | Failure> {
  const config = await configOf(join(await graphRoot(), 'db.sql'), id)
  if (config instanceof Failure) return config
  // podman merges the image's labels with those of the command.
  const command = asTexts(config.CreateCommand) ?? []
  const all = Object.entries(objectOf(config.labels)).map(
    ([key, value]) => [key, String(value)] as const,
  )
  const own = new Map(
    all.filter(([key, value]) => command.some((word) => isLabel(word, key, value))),
  )
  const project = own.get('com.docker.compose.project')?.toLowerCase()
  const workload = workloadOf({
    ...described.workload,
    ...(project && { project, service: own.get('com.docker.compose.service') }),
    labels: [...new Map([...(described.workload.labels ?? []), ...starlingLabels(own)])],
    imageLabels: starlingLabels(all.filter(([key]) => !own.has(key))),
  })
  return { ...described, workload, naming: containerNaming(workload) }
}

const isLabel = (word: string, key: string, value: string): boolean =>
  [`${key}=${value}`, ...(value === '' ? [key] : [])].includes(word.replace(/^(--label=|-l=?)/, ''))

async function graphRoot(): Promise<string> {
  const text = await readFile(storageConf, 'utf8').catch(() => '')
  return /^\s*graphroot\s*=\s*["']([^"']+)/m.exec(text)?.[1] ?? usualRoot
}

async function configOf(file: string, id: string): Promise<JsonObject | Failure> {
  // podman kept another kind of database before version 4.8, and still does after an upgrade.
  if (!existsSync(file)) return {}
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
  for (let tries = 1; ; tries += 1) {
    try {
      using database = new DatabaseSync(file, { readOnly: true })
      const row = database
        .prepare('SELECT CAST(JSON AS TEXT) AS text FROM ContainerConfig WHERE ID = ?')
        .get(id)
      return objectIn(String(row?.text ?? ''))
    } catch (thrown) {
      const { errcode } = objectOf(thrown)
      if (errcode === sqlite.unknownTable) return {}
      if (errcode !== sqlite.busy || tries === busy.tries)
        return new Failure(
          'tryLater',
          `network policy cannot read the container's labels in ${file} (${reasonOf(thrown)}): start it again, or let the agent read that file`,
        )
    }
    await sleep(busy.pauseMs)
  }
}
