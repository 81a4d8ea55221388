/** Describes what encryption protects on this host. */

import type { StatusResponse } from '../../wire/proto/starling.ts'

const namesMax = 10

/** Returns the status rows about encryption, as label and value. Rows with an empty value are not shown. */
export function encryptionStatusRows({
  encryption,
  admission,
}: StatusResponse): [string, string][] {
  if (!encryption) return []
  const { mode, port, userspace, unencrypted, relays, relayFor } = encryption
  const userspaceWarning = userspace
    ? ", by wireguard-go: slower, and it ends with the agent's service"
    : ''
  const more = unencrypted.length - namesMax
  const consequence = mode === 'required' ? 'no packets pass' : 'packets pass in plaintext'
  return [
    ['encrypt', `${mode}, UDP port ${port}${userspaceWarning}`],
    [
      'warning',
      unencrypted.length > 0
        ? `not encrypted: ${unencrypted.slice(0, namesMax).join(', ')}${more > 0 ? ` and ${more} more` : ''} (${consequence})`
        : '',
    ],
    [
      'warning',
      admission === 'open'
        ? 'encryption protects little while admission is open: set a cluster key'
        : '',
    ],
    ['relays', relays.length > 0 ? `${relays.join(', ')} (a relay sees plaintext)` : ''],
    ['relay', relayFor > 1 ? `for ${relayFor} hosts behind NAT (a relay sees plaintext)` : ''],
  ]
}
