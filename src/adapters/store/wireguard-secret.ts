/**
 * Stores the secret from which the node's WireGuard key is derived. If the file is deleted, the next start creates a
 * new key.
 */

import { randomBytes } from 'node:crypto'
import { createStateFileIfAbsent, pathOf, readIfPresent } from './durable-file.ts'
import { StoreError } from './store-error.ts'

const name = 'wireguard-secret'

/**
 * Reads the secret from which this node's WireGuard key is derived, or generates and stores one if none exists.
 * Rejects with a StoreError on failure.
 */
export async function loadOrCreateWireguardSecret(directory: string): Promise<Uint8Array> {
  const stored = await readWireguardSecret(directory)
  if (stored) return stored
  await createStateFileIfAbsent(
    { directory, name },
    Buffer.from(`${randomBytes(32).toString('hex')}\n`),
  )
  return loadOrCreateWireguardSecret(directory)
}

/**
 * Reads the secret from which this node's WireGuard key is derived. Returns undefined if the file does not exist.
 * Rejects with a StoreError on failure.
 */
export async function readWireguardSecret(directory: string): Promise<Uint8Array | undefined> {
  const text = (await readIfPresent({ directory, name }))?.toString('latin1').trim()
  if (text === undefined) return undefined
  if (/^[0-9a-f]{64}$/.test(text)) return Buffer.from(text, 'hex')
  throw new StoreError('damaged', {
    file: pathOf({ directory, name }),
    what: 'is damaged',
    fix: 'remove it, and the next start makes a new key',
  })
}
