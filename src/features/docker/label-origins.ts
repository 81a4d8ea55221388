/** Remembers which labels of a container are the operator's, because a rebuild can drop the image that shows this. */

import { readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { replaceFile } from '../../adapters/host/whole-file.ts'
import { workloadOf } from '../../core/addresses/workload.ts'
import { isEqual } from '../../core/step/equal.ts'
import { sharedRun } from '../../ports/shared-run.ts'
import { objectIn, objectOf } from '../../wire/files/foreign-json.ts'
import type { Labelled } from './workload.ts'

export class LabelOrigins {
  /** Resolves once the latest change is on the disk. */
  written = Promise.resolve()
  readonly #byId: Map<string, Labelled>
  readonly #write: () => Promise<void>

  constructor(file: string) {
    this.#byId = read(file)
    // If the disk fails, which is a problem of its own, the memory lasts for this run.
    this.#write = sharedRun(() => write(file, this.#byId).catch(() => undefined))
  }

  get ids(): string[] {
    return [...this.#byId.keys()]
  }

  of(id: string): Labelled | undefined {
    return this.#byId.get(id)
  }

  set(id: string, { project, service, labels, imageLabels }: Labelled): void {
    const labelled = workloadOf({ project, service, labels, imageLabels })
    if (isEqual(labelled, this.of(id))) return
    this.#byId.set(id, labelled)
    this.written = this.#write()
  }

  delete(id: string): void {
    if (this.#byId.delete(id)) this.written = this.#write()
  }
}

function read(file: string): Map<string, Labelled> {
  try {
    const entries = Object.entries(objectIn(readFileSync(file, 'utf8')))
    return new Map(entries.map(([id, labelled]) => [id, objectOf(labelled)]))
  } catch {
    // Without the file, the labels of a container that has lost its image grant nothing, and status says so.
    return new Map()
  }
}

const write = (file: string, byId: ReadonlyMap<string, Labelled>): Promise<void> =>
  byId.size === 0
    ? rm(file, { force: true })
    : replaceFile(
        file,
        JSON.stringify(Object.fromEntries(byId)),
        0o600,
        `${file}.${process.pid}.tmp`,
      )
