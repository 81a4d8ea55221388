/** Manages the operator's private key and the serial number of signed credentials. */

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { replaceFileAtomically } from '../adapters/host/atomic-file.ts'
import { errorCodeOf } from '../ports/errors.ts'
import { formatOperatorKey } from '../wire/credential.ts'
import { decodeLines } from '../wire/files/text.ts'
import { type KeyPair, keyPairFromSeed } from '../wire/signature.ts'
import { CommandError } from './session.ts'

export interface OperatorSigningKey {
  readonly cluster: string
  readonly keys: KeyPair
  /** Allocates the next serial number, and persists it before returning. */
  allocateSerial(): Promise<number>
}

/** Loads the operator key. If it is missing or damaged, returns an error message with advice. */
export async function loadOperatorKey(directory: string): Promise<OperatorSigningKey | string> {
  const file = join(directory, 'key')
  let written: string
  try {
    written = decodeLines(await readFile(file)).join('\n')
  } catch (thrown) {
    if (errorCodeOf(thrown) !== 'ENOENT') return describeUnreadable(file, thrown)
    return `there is no operator key in ${directory}: make one with starling admin init, or name its directory with --dir`
  }
  const cluster = /^cluster (\S+)$/m.exec(written)?.[1]
  const seed = /^seed ([0-9a-f]{64})$/m.exec(written)?.[1]
  const key = /^public (\S+)$/m.exec(written)?.[1]
  if (!written.startsWith('starling operator key 1\n') || !cluster || !seed) {
    return `${file} is not an operator key: restore it from a backup`
  }
  const keys = keyPairFromSeed(Buffer.from(seed, 'hex'))
  if (formatOperatorKey(keys.publicKey) !== key)
    return `${file} is damaged: restore it from a backup`
  return { cluster, keys, allocateSerial: () => allocateSerial(directory) }
}

/**
 * Returns the next serial number for a credential, and stores it. The number is at least the current time in ms, so
 * that serials keep increasing even if the directory is restored from a backup.
 */
async function allocateSerial(directory: string): Promise<number> {
  const file = join(directory, 'serial')
  const last = Number(
    await readFile(file, 'utf8').catch((thrown) => {
      if (errorCodeOf(thrown) === 'ENOENT') return 0
      throw new CommandError('unreadable', describeUnreadable(file, thrown))
    }),
  )
  const serial = Math.max(Number.isSafeInteger(last) ? last + 1 : 0, Date.now())
  await replaceFileAtomically(file, `${serial}\n`, 0o600)
  return serial
}

const msPerUnit = { m: 60_000, h: 3_600_000, d: 86_400_000 } as const

/** Parses a date or a duration from now, and returns ms since 1970. */
export function parseFutureTime(text: string): number | undefined {
  const now = Date.now()
  const [, amount, unit] = /^([0-9]{1,6})([mhd])$/.exec(text) ?? []
  const isDate = /^[0-9]{4}-[0-9]{2}-[0-9]{2}(T[0-9:.]+Z?)?$/.test(text)
  const ms =
    amount === undefined
      ? isDate
        ? Date.parse(text)
        : Number.NaN
      : now + Number(amount) * msPerUnit[unit as keyof typeof msPerUnit]
  return ms > now ? ms : undefined
}

const describeUnreadable = (file: string, thrown: unknown): string =>
  `cannot read ${file} (${errorCodeOf(thrown)}): run it as the key's owner`
