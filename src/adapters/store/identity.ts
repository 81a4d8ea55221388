/** The node's key pair, which is created once and never changes. */

import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { invariant } from '../../core/step/invariant.ts'
import { type KeyPair, keyPairFromSeed } from '../../wire/signature.ts'
import { syncDirectory } from '../host/atomic-file.ts'
import {
  createStateFileIfAbsent,
  type FileLocation,
  listDirectory,
  pathOf,
  readIfPresent,
} from './durable-file.ts'
import { invalidContentError, StoreError, unwritableFileError } from './store-error.ts'

/**
 * Loads the node's identity, or creates an identity if the directory has no state at all. Processes that start
 * together all get the same identity. `generateSeed` must return 32 bytes for the new key. Rejects with a StoreError
 * on failure.
 */
export async function loadOrCreateIdentity(
  directory: string,
  generateSeed: () => Uint8Array,
): Promise<KeyPair> {
  const location: FileLocation = { directory, name: 'identity' }
  // List the state files before reading the identity. Otherwise another starting process could create both in between,
  // and we would see state without an identity.
  const state = (await listDirectory(directory)).filter(
    (name) => name === 'own' || name === 'known',
  )
  const stored = await readIfPresent(location)
  if (stored) return parseIdentityFile(stored.toString('latin1'), pathOf(location))
  if (state.length > 0) throw missingIdentityError(location, state)
  const seed = generateSeed()
  invariant(seed.length === 32, 'an Ed25519 seed has 32 bytes')
  const keys = keyPairFromSeed(seed)
  await createDirectoryDurably(directory)
  if (await createStateFileIfAbsent(location, Buffer.from(formatIdentityFile(keys), 'latin1')))
    return keys
  const first = await readIfPresent(location)
  if (!first) throw missingIdentityError(location, [])
  return parseIdentityFile(first.toString('latin1'), pathOf(location))
}

/** Returns the stored identity, if any, and never creates one. Rejects with a StoreError on failure. */
export async function readIdentity(directory: string): Promise<KeyPair | undefined> {
  const location: FileLocation = { directory, name: 'identity' }
  const stored = await readIfPresent(location)
  return stored && parseIdentityFile(stored.toString('latin1'), pathOf(location))
}

const version = 1

/** Formats the identity file. The node id is derived from the private key's seed, so it doubles as a checksum. */
const formatIdentityFile = (keys: KeyPair): string =>
  [
    `starling identity ${version}`,
    '# The private key of this node. Who has a copy is this node: never share or clone it.',
    `id ${keys.id}`,
    `seed ${Buffer.from(keys.seed).toString('hex')}`,
    'end',
    '',
  ].join('\n')

function parseIdentityFile(text: string, file: string): KeyPair {
  const found = /^starling identity ([0-9]+)\n/.exec(text)?.[1]
  if (found === undefined) throw invalidContentError('damaged', file, 'not an identity file')
  if (Number(found) > version)
    throw invalidContentError('newer-version', file, `identity format ${found}`)
  const seed = /^seed ([0-9a-f]{64})$/m.exec(text)?.[1]
  if (seed === undefined) throw invalidContentError('damaged', file, 'its key is incomplete')
  const keys = keyPairFromSeed(Buffer.from(seed, 'hex'))
  if (formatIdentityFile(keys) !== text)
    throw invalidContentError('damaged', file, 'key and id do not match')
  return keys
}

async function createDirectoryDurably(directory: string): Promise<void> {
  try {
    const first = await mkdir(directory, { recursive: true, mode: 0o700 })
    if (first === undefined) return
    // Sync the parent of each directory that was just created. Otherwise a power cut could lose the new directory.
    for (let made = directory; ; made = dirname(made)) {
      await syncDirectory(dirname(made))
      if (made === first || made === dirname(made)) return
    }
  } catch (thrown) {
    throw unwritableFileError(directory, thrown)
  }
}

function missingIdentityError(location: FileLocation, state: readonly string[]): StoreError {
  const left = state.map((name) => pathOf({ ...location, name })).join(' and ')
  return new StoreError('missing-identity', {
    file: pathOf(location),
    what: left ? `is missing, but ${left} of a former run is there` : 'is missing',
    fix: left
      ? `restore the identity from a backup, or remove ${left} to start as a new node`
      : 'start again',
  })
}
