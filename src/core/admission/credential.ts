/** Certificates of nodes and their revocations, which the cluster's operator signs. */

import type { Prefix } from '../ip/prefix.ts'
import type { NodeId } from '../records/record.ts'
import { unreachable } from '../step/invariant.ts'

/** Admits one node to the cluster, and limits what it may claim and announce. */
export interface Certificate {
  readonly kind: 'certificate'
  readonly cluster: string
  /** Increases with every credential that the operator signs. */
  readonly serial: number
  readonly node: NodeId
  readonly name: string
  /**
   * Subnets assigned to the node, at most one per address family. The node may claim no other subnet of that family.
   */
  readonly pinned: readonly Prefix[]
  /**
   * The node may announce extra routes (beyond its own subnets) only within these ranges. The subnets in `pinned` are
   * always allowed.
   */
  readonly announce: readonly Prefix[]
  /** Expiry time in ms since 1970. Undefined if the certificate never expires. */
  readonly notAfterMs: number | undefined
  /** The id of the join token, if the node used one to issue this certificate to itself. */
  readonly token: NodeId | undefined
}

/**
 * Revokes the certificates of `subject`, which is a node or a join token. Applies only to certificates with a serial
 * number up to `serial`.
 */
export interface Revocation {
  readonly kind: 'revocation'
  readonly cluster: string
  readonly serial: number
  readonly subject: NodeId
}

/**
 * A decoded certificate or revocation, together with its wire form. `bytes` contains the signed content and the
 * signature.
 */
export type Credential<P extends Certificate | Revocation = Certificate | Revocation> = P & {
  readonly bytes: Uint8Array
  readonly hash: string
}

export type InvalidCredentialReason = 'malformed' | 'forged' | 'foreign-operator'

/** Decodes and verifies a credential. Pure, and never throws. */
export type CredentialVerifier = (bytes: Uint8Array) => Credential | InvalidCredentialReason

export type AdmissionMode = 'open' | 'key' | 'signed'

export const credentialLimits = {
  bytes: 3_072,
  pinned: 2,
  announce: 32,
  /** The most revocations that a node stores, and also the most used join tokens that it remembers. */
  stored: 4_096,
  /** The maximum number of credentials in a message to a peer. */
  perMessage: 64,
} as const

export type DistrustReason =
  | 'no-certificate'
  | InvalidCredentialReason
  | 'foreign-cluster'
  | 'other-node'
  | 'revoked'
  | 'expired'
  | 'token-used'
  | 'wrong-name'
  | 'wrong-prefix'
  | 'wrong-announce'

export function describeDistrustReason(reason: DistrustReason): string {
  switch (reason) {
    case 'no-certificate':
      return 'it has no certificate of the operator'
    case 'malformed':
      return 'its certificate is malformed'
    case 'forged':
      return 'the signature of its certificate is wrong'
    case 'foreign-operator':
      return 'its certificate was signed by another operator'
    case 'foreign-cluster':
      return 'its certificate is for another cluster'
    case 'other-node':
      return 'its certificate is for another node'
    case 'revoked':
      return 'the operator revoked it'
    case 'expired':
      return 'its certificate has expired'
    case 'token-used':
      return 'its join token admits another node'
    case 'wrong-name':
      return 'it has another name than its certificate'
    case 'wrong-prefix':
      return 'it claims another subnet than its certificate pins'
    case 'wrong-announce':
      return 'it announces a prefix that its certificate does not allow'
    default:
      return unreachable(reason)
  }
}
