/**
 * Implements the `Store` interface with files in the state directory. Every file must be complete, belong to this node
 * and have a known format version.
 */

import { existsSync, readFileSync } from 'node:fs'
import type { LockedOutNode } from '../../core/admission/keyring.ts'
import type { Pool } from '../../core/ip/pool.ts'
import { type NodeId, recordUnlessTombstone } from '../../core/records/record.ts'
import type { StoredState } from '../../core/vocabulary/effect.ts'
import { migrateListsInRecords } from '../../migrations/lists-in-records.ts'
import { errorCodeOf, errorMessageOf } from '../../ports/errors.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import type { Store } from '../../ports/store.ts'
import {
  DurableFile,
  type FileLocation,
  pathOf,
  ReservedDiskSpace,
  readIfPresent,
  removeStaleTemporaryFiles,
} from './durable-file.ts'
import { containerListsDirectory, readContainerLists, writeContainerLists } from './list-files.ts'
import {
  decodeCachedNodeEntries,
  decodeOwnState,
  decodeStateFile,
  encodeStateFile,
  packCachedNodeEntries,
  packOwnState,
  type StateFileKind,
} from './state-file-codec.ts'
import { invalidContentError, unreadableFileError } from './store-error.ts'

/**
 * Opens the store of the node `self`. Call `loadOrCreateIdentity` first, which creates the directory. Rejects with a
 * StoreError on failure.
 */
export async function openStore(directory: string, self: NodeId): Promise<Store> {
  await removeStaleTemporaryFiles(directory)
  await removeStaleTemporaryFiles(containerListsDirectory(directory))
  const own = new DurableFile({ directory, name: 'own' }, new ReservedDiskSpace(directory))
  const known = new DurableFile({ directory, name: 'known' })
  const encodeFile = (kind: StateFileKind, contents: unknown) =>
    encodeStateFile({ kind, owner: self, contents })
  // The agent's last writes can overlap one that is in progress, and must not be overtaken by it.
  const listWrites = new SerialQueue()
  const persistLists: Store['persistLists'] = (lists) =>
    listWrites.runFor(lists.node, () => writeContainerLists(directory, self, lists))
  return {
    load: async () => {
      const stored = await readStoredState(directory, self)
      const lists = await readContainerLists(directory, self)
      return migrateListsInRecords({ ...stored, ...(lists.length > 0 && { lists }) }, persistLists)
    },
    persistOwnState: (state) => own.replace(() => encodeFile('own', packOwnState(state))),
    persistKnownEntries: (entries) =>
      known.replace(() => encodeFile('known', packCachedNodeEntries(entries))),
    persistLists,
  }
}

/** Reads the stored records without creating or removing anything. Rejects with a StoreError on failure. */
export async function readStoredState(
  directory: string,
  self: NodeId,
): Promise<Omit<StoredState, 'leases'>> {
  const own = await readStateFile({ directory, name: 'own' }, self, decodeOwnState)
  if (own?.entry && own.entry.body.origin !== self)
    throw invalidContentError(
      'foreign-key',
      pathOf({ directory, name: 'own' }),
      own.entry.body.origin,
    )
  return {
    own: own ?? { entry: undefined, incarnation: 0, announced: [], gateways: [] },
    known: (await readStateFile({ directory, name: 'known' }, self, decodeCachedNodeEntries)) ?? [],
  }
}

/**
 * Returns the address pools from the node's last run, so that the size of per-node subnets can stay the same. Returns
 * none if the node never had containers or peers.
 */
export function readStoredPools(directory: string): readonly Pool[] {
  try {
    const record = recordUnlessTombstone(readOwnStateSync(directory)?.entry)
    // If no subnet is marked `used`, the node never had containers. We can rely on `used` only if the agent managed
    // the bridge, which a non-zero `probePort` shows.
    const isUnused = record?.paths?.probePort && !record.claims.some(({ used }) => used)
    return !record || (isUnused && !hasCachedPeers(directory)) ? [] : record.pools
  } catch {
    // No agent starts with this state, and the agent says why.
    return []
  }
}

/** Throws a StoreError if the state cannot be read, because a key must not be judged without its lock-outs. */
export const readStoredLockOuts = (directory: string): readonly LockedOutNode[] =>
  readOwnStateSync(directory)?.rotation?.lockedOut ?? []

function readOwnStateSync(directory: string): StoredState['own'] | undefined {
  const place = { directory, name: 'own' } as const
  let bytes: Buffer
  try {
    bytes = readFileSync(pathOf(place))
  } catch (thrown) {
    if (errorCodeOf(thrown) === 'ENOENT') return undefined
    throw unreadableFileError(pathOf(place), thrown)
  }
  return decodeOrThrow(bytes, { place, owner: 'any' }, decodeOwnState)
}

function hasCachedPeers(directory: string): boolean {
  const path = pathOf({ directory, name: 'known' })
  if (!existsSync(path)) return false
  const unframed = decodeStateFile(readFileSync(path), { kind: 'known', owner: 'any' })
  return !unframed.ok || !Array.isArray(unframed.contents) || unframed.contents.length > 0
}

type StateFileLocation = FileLocation & { readonly name: StateFileKind }

async function readStateFile<T>(
  place: StateFileLocation,
  owner: NodeId,
  decode: (contents: unknown) => T,
): Promise<T | undefined> {
  const bytes = await readIfPresent(place)
  return bytes && decodeOrThrow(bytes, { place, owner }, decode)
}

function decodeOrThrow<T>(
  bytes: Buffer,
  { place, owner }: { readonly place: StateFileLocation; readonly owner: NodeId | 'any' },
  decode: (contents: unknown) => T,
): T {
  const unframed = decodeStateFile(bytes, { kind: place.name, owner })
  if (!unframed.ok) throw invalidContentError(unframed.code, pathOf(place), unframed.detail)
  try {
    return decode(unframed.contents)
  } catch (thrown) {
    throw invalidContentError('damaged', pathOf(place), errorMessageOf(thrown))
  }
}
