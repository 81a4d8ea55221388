/**
 * Reports why a call failed, with the codes of the CNI specification. Temporary failures ask the runtime to try again
 * later.
 */

import type { LeaseRefusalReason } from '../../../core/addresses/lease.ts'

const cniErrorCodes = {
  version: 1,
  unsupportedField: 2,
  environment: 4,
  decoding: 6,
  config: 7,
  tryLater: 11,
  unavailable: 50,
  /**
   * starling's own code, not in the CNI specification: the container's leased addresses are not the ones that the
   * runtime expects.
   */
  leaseDiffers: 100,
} as const

export class CniFailure {
  readonly kind: keyof typeof cniErrorCodes
  readonly message: string

  constructor(kind: keyof typeof cniErrorCodes, message: string) {
    this.kind = kind
    this.message = message
  }
}

/** Formats a CNI error result. `version` is the network configuration's `cniVersion`. */
export function formatCniFailure({ kind, message }: CniFailure, version: string): string {
  return `${JSON.stringify({ cniVersion: version, code: cniErrorCodes[kind], msg: message })}\n`
}

/**
 * Rewrites "not found" and "no such file" in a DEL error, because containerd takes an error with either phrase for
 * success. The phrases can appear when our message quotes the network configuration.
 */
export const rewordNotFoundErrors = ({ kind, message }: CniFailure): CniFailure =>
  new CniFailure(
    kind,
    message.replace(/not found|no such file/gi, (words) => words.replace(' ', '_')),
  )

const permanentErrors: ReadonlySet<string> = new Set<LeaseRefusalReason>([
  'address-outside',
  'address-unusable',
  'other-address',
])

/** Converts an error from the agent to a CNI failure. Temporary errors become "try again later". */
export const toCniFailure = ({ code, message }: { code: string; message: string }): CniFailure =>
  new CniFailure(permanentErrors.has(code) ? 'config' : 'tryLater', message)
