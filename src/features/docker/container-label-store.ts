/**
 * Remembers which of a container's labels the operator set and which come from its image. Telling them apart requires
 * the image, which a rebuild can delete while the container still exists.
 */

import { readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { createWorkload } from '../../core/addresses/workload.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { objectOrEmpty, parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'
import type { WorkloadLabels } from './workload.ts'

interface StoredLabels extends WorkloadLabels {
  /** The keys of all labels that the image has with the same value. Unset if the image was never seen. */
  readonly inheritedKeys?: readonly string[]
}

export class ContainerLabelStore {
  /** Resolves once the latest change to the stored labels has been written to disk. */
  lastWrite = Promise.resolve()
  readonly #byId: Map<string, StoredLabels>
  readonly #write: () => Promise<void>

  constructor(file: string) {
    const stored = read(file)
    this.#byId = stored ?? new Map()
    // Ignore write errors: disk problems are reported elsewhere, and the data stays in memory.
    this.#write = coalesceRuns(async () => {
      // A file that could not be read may have labels that cannot be recovered, so it is not replaced.
      if (stored) await write(file, this.#byId).catch(() => undefined)
    })
  }

  get ids(): string[] {
    return [...this.#byId.keys()]
  }

  labelsOf(id: string): StoredLabels | undefined {
    return this.#byId.get(id)
  }

  set(
    id: string,
    { project, service, labels, imageLabels, sharedLabels }: WorkloadLabels,
    inheritedKeys?: readonly string[],
  ): void {
    const labelled = {
      ...createWorkload({ project, service, labels, imageLabels, sharedLabels }),
      ...(inheritedKeys && { inheritedKeys }),
    }
    if (isDeepEqual(labelled, this.labelsOf(id))) return
    this.#byId.set(id, labelled)
    this.lastWrite = this.#write()
  }

  delete(id: string): void {
    if (this.#byId.delete(id)) this.lastWrite = this.#write()
  }
}

function read(file: string): Map<string, WorkloadLabels> | undefined {
  try {
    const entries = Object.entries(parseObjectOrEmpty(readFileSync(file, 'utf8')))
    return new Map(entries.map(([id, labelled]) => [id, objectOrEmpty(labelled)]))
  } catch (thrown) {
    // Either way, the labels are recovered from Docker. That fails for a container whose image has been deleted, which
    // `starling status` reports.
    return errorCodeOf(thrown) === 'ENOENT' ? new Map() : undefined
  }
}

const write = (file: string, byId: ReadonlyMap<string, WorkloadLabels>): Promise<void> =>
  byId.size === 0
    ? rm(file, { force: true })
    : replaceFileAtomically(
        file,
        JSON.stringify(Object.fromEntries(byId)),
        0o600,
        `${file}.${process.pid}.tmp`,
      )
