/** Recognizes dial errors that libp2p distinguishes only by their message. */

import { errorMessageOf } from '../../../ports/errors.ts'

/** libp2p wraps an error that interrupts the encryption handshake, and keeps only its message. */
export const isEncryptionTimeout = (error: unknown): boolean =>
  errorMessageOf(error).includes('due to timeout')
