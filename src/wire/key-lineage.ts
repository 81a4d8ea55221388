/**
 * Generates the keys of rotations. Each key says which cluster it belongs to, and which serial number it has.
 *
 * A host that was restored from a backup may have missed any number of rotations. It can still tell whether a key is
 * newer than its own, even if the key comes without a history, in an invitation or as a copy of the key file.
 *
 *     3 bytes marker | 4 bytes lineage | 7 bytes serial | 18 random bytes
 */

import type { KeyLineage } from '../core/admission/keyring.ts'

/** With the limit on the serial, a random key passes for the key of a rotation once in a billion times. */
const marker = '57a71c'
const lineageDigits = 8
const serialDigits = 14
const serialStart = marker.length + lineageDigits
const secretStart = serialStart + serialDigits

/** Returns the key of a rotation. `random` is 32 random bytes in hex. */
export const composeKey = ({ lineage, serial }: KeyLineage, random: string): string =>
  `${marker}${lineage}${serial.toString(16).padStart(serialDigits, '0')}${random.slice(secretStart)}`

/** A key without the marker begins a lineage, which is named after the key's id. */
export function readLineage({ hex, id }: Record<'hex' | 'id', string>): KeyLineage {
  const serial = Number.parseInt(hex.slice(serialStart, secretStart), 16)
  return hex.startsWith(marker) && serial < serialLimit
    ? { lineage: hex.slice(marker.length, serialStart), serial }
    : { lineage: id.slice(0, lineageDigits), serial: 0 }
}

/** The line of `starling key switch` has room for 15 digits. */
const serialLimit = 10 ** 15
