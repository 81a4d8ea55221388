/**
 * Implements the Store port in the state directory. Every file must be complete, belong to this node and have a known
 * version.
 */

import type { OwnState, StoredState } from '../../core/effect.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { Carried } from '../../core/sync-message.ts'
import type { Store } from '../../ports/store.ts'
import {
  DurableFile,
  type FileLocation,
  pathOf,
  Reserve,
  readPresent,
  removeLeftovers,
} from './durable-file.ts'
import { type FileKind, frame, knownFrom, ownFrom, packKnown, packOwn, unframe } from './frame.ts'
import { contentError } from './store-error.ts'

/** `self`: the owner of the state, from `openIdentity`, which creates the directory. Rejects with a StoreError. */
export async function openStore(directory: string, self: NodeId): Promise<Store> {
  await removeLeftovers(directory)
  return new DirectoryStore(directory, self)
}

/** Reads the stored state without creating or removing anything. Rejects with a StoreError. */
export const readStored = (directory: string, self: NodeId): ReturnType<Store['load']> =>
  new DirectoryStore(directory, self).load()

class DirectoryStore implements Store {
  readonly #directory: string
  readonly #self: NodeId
  readonly #own: DurableFile
  readonly #known: DurableFile

  constructor(directory: string, self: NodeId) {
    this.#directory = directory
    this.#self = self
    this.#own = new DurableFile(this.#place('own'), new Reserve(directory))
    this.#known = new DurableFile(this.#place('known'))
  }

  async load(): Promise<Omit<StoredState, 'leases'>> {
    const own = await this.#read('own', ownFrom)
    if (own?.entry && own.entry.body.origin !== this.#self) {
      throw contentError('foreign-key', pathOf(this.#place('own')), own.entry.body.origin)
    }
    return {
      own: own ?? { entry: undefined, incarnation: 0, announced: [], gateways: [] },
      known: (await this.#read('known', knownFrom)) ?? [],
    }
  }

  persistOwn(own: OwnState): Promise<void> {
    return this.#own.replace(() => this.#frame('own', packOwn(own)))
  }

  persistKnown(known: readonly Carried[]): Promise<void> {
    return this.#known.replace(() => this.#frame('known', packKnown(known)))
  }

  async #read<T>(kind: FileKind, decode: (contents: unknown) => T): Promise<T | undefined> {
    const file = pathOf(this.#place(kind))
    const bytes = await readPresent(this.#place(kind))
    if (!bytes) return undefined
    const unframed = unframe(bytes, { kind, owner: this.#self })
    if (!unframed.ok) throw contentError(unframed.code, file, unframed.fact)
    try {
      return decode(unframed.contents)
    } catch (thrown) {
      throw contentError('damaged', file, thrown instanceof Error ? thrown.message : 'contents')
    }
  }

  #frame(kind: FileKind, contents: unknown): Uint8Array {
    return frame({ kind, owner: this.#self, contents })
  }

  #place(name: FileKind): FileLocation {
    return { directory: this.#directory, name }
  }
}
