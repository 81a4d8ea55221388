/** Recognizes dial errors that libp2p distinguishes only by their message. */

import { errorMessageOf } from '../../../ports/errors.ts'

/** Matches on the message, because libp2p wraps errors from the encryption handshake and keeps only their text. */
export const isEncryptionHandshakeTimeout = (error: unknown): boolean =>
  errorMessageOf(error).includes('due to timeout')
