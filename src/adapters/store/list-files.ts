/**
 * Stores the container lists that nodes publish. Each node has its own file, so that a change rewrites only that file.
 */

import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { containerListLimits } from '../../core/lists/pages.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { StoredContainerLists } from '../../core/vocabulary/effect.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { decodePagedList, packPagedList } from '../../wire/lists.ts'
import { expectList } from '../../wire/shape.ts'
import { isNodeId } from '../../wire/signature.ts'
import { DurableFile, listDirectory, pathOf, readIfPresent } from './durable-file.ts'
import { decodeStateFile, encodeStateFile } from './state-file-codec.ts'
import { unwritableFileError } from './store-error.ts'

export const containerListsDirectory = (stateDirectory: string): string =>
  join(stateDirectory, 'lists')

/**
 * Stores one node's published container lists, or removes its file if it has none. Rejects with a StoreError on
 * failure.
 */
export async function writeContainerLists(
  stateDirectory: string,
  owner: NodeId,
  { node, lists }: StoredContainerLists,
): Promise<void> {
  const place = { directory: containerListsDirectory(stateDirectory), name: node }
  try {
    if (lists.length === 0) return await rm(pathOf(place), { force: true })
    // Do not pass `recursive`, which would recreate the state directory after `starling down` has removed it.
    await mkdir(place.directory, { mode: 0o700 })
  } catch (thrown) {
    if (errorCodeOf(thrown) !== 'EEXIST') throw unwritableFileError(pathOf(place), thrown)
  }
  const contents = lists.map(packPagedList)
  await new DurableFile(place).replace(() => encodeStateFile({ kind: 'lists', owner, contents }))
}

/**
 * Reads the stored container lists of all nodes.
 *
 * A file counts as empty if it is damaged, or was written by a newer version or under another node id. No data is
 * lost, because the lists can be rebuilt from the leases and from peers. Any other failure rejects with a StoreError.
 */
export async function readContainerLists(
  stateDirectory: string,
  owner: NodeId,
): Promise<StoredContainerLists[]> {
  const directory = containerListsDirectory(stateDirectory)
  const all: StoredContainerLists[] = []
  for (const node of (await listDirectory(directory)).filter(isNodeId)) {
    const bytes = await readIfPresent({ directory, name: node })
    const unframed = bytes && decodeStateFile(bytes, { kind: 'lists', owner })
    all.push({ node, lists: unframed?.ok ? decodeListsOrEmpty(unframed.contents) : [] })
  }
  return all
}

function decodeListsOrEmpty(contents: unknown): StoredContainerLists['lists'] {
  try {
    return expectList(contents, containerListLimits.lists, 'lists', decodePagedList)
  } catch {
    // The file has a valid checksum but cannot be decoded, so a newer agent version must have written it. Treat the
    // file as empty.
    return []
  }
}
