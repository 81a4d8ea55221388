/**
 * Decides which nodes belong to the cluster. Checks certificates, and remembers revocations and which node has used
 * each join token.
 */

import type { Family } from '../ip/address.ts'
import { contains, type Prefix } from '../ip/prefix.ts'
import { Digest, nonCryptographicHash } from '../records/digest.ts'
import type { NodeId, NodeRecord, RecordOrTombstone } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { OwnNodeState } from '../vocabulary/effect.ts'
import {
  type AdmissionMode,
  type Certificate,
  type Credential,
  credentialLimits,
  type DistrustReason,
  type InvalidCredentialReason,
  type Revocation,
} from './credential.ts'

export interface CredentialUpdateResult {
  readonly isNew: boolean
  /**
   * A join token admits only one node. If two nodes used the same token, this is the certificate of the node that
   * lost.
   */
  readonly displacedCertificate?: Credential<Certificate> | undefined
  readonly revoked?: NodeId
}

/** How long a certificate is still accepted after it expires, to allow for wrong clocks. */
const expiryGraceMs = 24 * 3_600_000
/** The start of 2020. A clock that shows an earlier time was never set, and cannot be used to check expiry. */
const earliestValidTimestampMs = 1_577_836_800_000

export class TrustStore {
  readonly #config: CoreConfig
  readonly #revocations = new Map<NodeId, Credential<Revocation>>()
  /** For each join token that has been used, the certificate of the node that joined with it. */
  readonly #tokenUses = new Map<NodeId, Credential<Certificate>>()
  readonly #digest = new Digest()
  /** The certificates in which the operator has assigned (pinned) a subnet to the node. */
  readonly #pinningCertificateByNode = new Map<NodeId, Credential<Certificate>>()
  /** For each subnet, the certificates in which the operator has assigned that subnet to a node. */
  readonly #certificatesBySubnet = new Map<string, Map<NodeId, Credential<Certificate>>>()
  #certificate: Uint8Array | undefined

  constructor(config: CoreConfig, { certificate, credentials = [] }: OwnNodeState) {
    this.#config = config
    this.#certificate = this.#newerCertificate(certificate, config.admission?.certificate)
    for (const bytes of credentials) this.storeCredential(bytes)
  }

  get mode(): AdmissionMode {
    return this.#config.admission?.mode ?? 'open'
  }

  get certificate(): Uint8Array | undefined {
    return this.#certificate
  }

  /** Returns the `certificate` field for this node's record, or an empty object if the node has no certificate. */
  get certificateField(): { certificate?: Uint8Array } {
    return this.#certificate ? { certificate: this.#certificate } : {}
  }

  get digest(): string {
    return this.#digest.root
  }

  get revocationCount(): number {
    return this.#revocations.size
  }

  /**
   * The stored credentials: all revocations, and all certificates created from join tokens. They are sorted by hash,
   * so that every node lists them in the same order.
   */
  get credentials(): Uint8Array[] {
    return [...this.#revocations.values(), ...this.#tokenUses.values()]
      .sort((a, b) => (a.hash < b.hash ? -1 : 1))
      .map(({ bytes }) => bytes)
  }

  ownPinnedSubnet(family: Family): Prefix | undefined {
    return this.ownCertificate?.pinned.find((prefix) => prefix.family === family)
  }

  /**
   * Indexes a node's pinned subnets, which the operator has assigned to it in its certificate (`bytes`). Returns the
   * subnets whose owner may have changed.
   */
  updatePins(node: NodeId, bytes: Uint8Array | undefined): readonly Prefix[] {
    if (this.mode !== 'signed') return []
    const before = this.#pinningCertificateByNode.get(node)
    const credential = this.verifyCertificate(node, bytes)
    const after =
      typeof credential === 'object' && credential.pinned.length > 0 ? credential : undefined
    if (before?.hash === after?.hash) return []
    for (const { text } of before?.pinned ?? []) {
      const credentials = this.#certificatesBySubnet.get(text)
      credentials?.delete(node)
      if (credentials?.size === 0) this.#certificatesBySubnet.delete(text)
    }
    for (const { text } of after?.pinned ?? []) {
      const credentials =
        this.#certificatesBySubnet.get(text) ?? new Map<NodeId, Credential<Certificate>>()
      if (after) this.#certificatesBySubnet.set(text, credentials.set(node, after))
    }
    if (after) this.#pinningCertificateByNode.set(node, after)
    else this.#pinningCertificateByNode.delete(node)
    return [...(before?.pinned ?? []), ...(after?.pinned ?? [])]
  }

  /**
   * Returns the node to which the operator assigned the subnet. If the certificates of several nodes name it, the
   * newest unrevoked one decides.
   */
  assigneeOf({ text }: Prefix): NodeId | undefined {
    let newest: Credential<Certificate> | undefined
    for (const credential of this.#certificatesBySubnet.get(text)?.values() ?? []) {
      if (!this.isRevoked(credential) && (!newest || isNewer(credential, newest)))
        newest = credential
    }
    return newest?.node
  }

  get pinnedSubnets(): Prefix[] {
    return [...this.#pinningCertificateByNode.values()].flatMap(({ pinned }) => pinned)
  }

  get ownCertificate(): Certificate | undefined {
    const credential = this.#certificate && this.#verifyCredential(this.#certificate)
    return typeof credential === 'object' && credential.kind === 'certificate'
      ? credential
      : undefined
  }

  ownDistrustReason(wallMs: Millis): DistrustReason | undefined {
    if (this.mode !== 'signed') return undefined
    const { self, name } = this.#config
    const reason = this.reasonToDistrust(self, this.#certificate, wallMs)
    return reason ?? (this.ownCertificate?.name === name ? undefined : 'wrong-name')
  }

  mayAnnounce(prefix: Prefix): boolean {
    return (
      this.mode !== 'signed' ||
      (this.ownCertificate !== undefined && isAllowedByCertificate(prefix, this.ownCertificate))
    )
  }

  setCertificate(certificate: Uint8Array): void {
    this.#certificate = certificate
  }

  /**
   * Decodes a certificate and checks that this cluster's operator issued it for `node`. Returns the certificate, or the
   * reason why it is invalid.
   */
  verifyCertificate(
    node: NodeId,
    bytes: Uint8Array | undefined,
  ): Credential<Certificate> | DistrustReason {
    if (!bytes) return 'no-certificate'
    const credential = this.#verifyCredential(bytes)
    if (typeof credential === 'string') return credential
    if (credential.kind !== 'certificate') return 'malformed'
    if (credential.cluster !== this.#config.cluster) return 'foreign-cluster'
    return credential.node === node ? credential : 'other-node'
  }

  reasonToDistrust(
    node: NodeId,
    bytes: Uint8Array | undefined,
    wallMs: Millis,
  ): DistrustReason | undefined {
    const certificate = this.verifyCertificate(node, bytes)
    if (typeof certificate === 'string') return certificate
    if (this.isRevoked(certificate)) return 'revoked'
    const { notAfterMs = Number.POSITIVE_INFINITY } = certificate
    if (wallMs > earliestValidTimestampMs && wallMs > notAfterMs + expiryGraceMs) return 'expired'
    const holder = this.otherUserOfToken(certificate)
    return holder && winsTokenConflict(holder, certificate) ? 'token-used' : undefined
  }

  /** If a node other than `node` has already used this join token, returns that other node's certificate. */
  otherUserOfToken({
    token,
    node,
  }: Pick<Certificate, 'token' | 'node'>): Credential<Certificate> | undefined {
    const use = token && this.#tokenUses.get(token)
    return use && use.node !== node ? use : undefined
  }

  /**
   * Returns why a node's record or tombstone is refused, or undefined if it is admitted. `remainMs` is its remaining
   * lifetime, which is 0 for an expired tombstone.
   */
  reasonToRefuseEntry(
    body: RecordOrTombstone,
    remainMs: Millis,
    wallMs: Millis,
  ): DistrustReason | undefined {
    if (this.mode !== 'signed') return undefined
    if (body.kind === 'record') return this.#reasonToRefuseRecord(body, wallMs)
    const recordFault = this.#reasonToRefuseRecord(body.ended.body, wallMs)
    if (recordFault && !wasOnceAdmitted(recordFault)) return recordFault
    const reason = this.reasonToDistrust(body.author, body.certificate, wallMs)
    // Accept a tombstone from a former member if the tombstone has expired, or announces the member's own departure.
    // Other nodes may already have stored the tombstone, so refusing it would keep the cluster from converging.
    return reason && wasOnceAdmitted(reason) && (body.reason === 'left' || remainMs <= 0)
      ? undefined
      : reason
  }

  /**
   * Stores a revocation, or a certificate that was issued with a join token. The certificate shows which node used the
   * token. Other credentials are ignored.
   */
  storeCredential(bytes: Uint8Array): CredentialUpdateResult {
    const credential = this.#verifyCredential(bytes)
    if (typeof credential === 'string' || credential.cluster !== this.#config.cluster)
      return noUpdate
    if (credential.kind === 'revocation') {
      const isNew = this.#storeIfPreferred(
        this.#revocations,
        credential.subject,
        credential,
        isNewer,
      )
      return isNew ? { isNew, revoked: credential.subject } : noUpdate
    }
    const { token } = credential
    if (!token) return noUpdate
    const before = this.#tokenUses.get(token)
    const news = this.#storeIfPreferred(this.#tokenUses, token, credential, winsTokenConflict)
    return {
      isNew: news,
      displacedCertificate: news && before?.node !== credential.node ? before : undefined,
    }
  }

  #reasonToRefuseRecord(record: NodeRecord, wallMs: Millis): DistrustReason | undefined {
    const certificate = this.verifyCertificate(record.origin, record.certificate)
    if (typeof certificate === 'string') return certificate
    const reason = this.reasonToDistrust(record.origin, record.certificate, wallMs)
    if (reason) return reason
    if (record.name !== certificate.name) return 'wrong-name'
    const isPinnedElsewhere = record.claims.some(({ prefix }) =>
      certificate.pinned.some((pin) => pin.family === prefix.family && pin.text !== prefix.text),
    )
    if (isPinnedElsewhere) return 'wrong-prefix'
    return record.extras.every((extra) => isAllowedByCertificate(extra, certificate))
      ? undefined
      : 'wrong-announce'
  }

  isRevoked({ node, token, serial }: Certificate): boolean {
    const covers = (subject: NodeId): boolean =>
      (this.#revocations.get(subject)?.serial ?? -1) >= serial
    return covers(node) || (token !== undefined && covers(token))
  }

  /**
   * Stores the credential under `key` if it takes precedence over the stored credential. The outcome does not depend on
   * the order of arrival.
   */
  #storeIfPreferred<P extends Credential>(
    kept: Map<NodeId, P>,
    key: NodeId,
    credential: P,
    takesPrecedence: (a: P, b: P) => boolean,
  ): boolean {
    const before = kept.get(key)
    if (before ? before.hash === credential.hash || !takesPrecedence(credential, before) : false)
      return false
    if (!before && kept.size >= credentialLimits.stored) return false
    if (before) this.#digest.toggle(before.hash, before.hash)
    this.#digest.toggle(credential.hash, credential.hash)
    kept.set(key, credential)
    return true
  }

  /** Returns whichever of the two certificates was signed later. */
  #newerCertificate(a: Uint8Array | undefined, b: Uint8Array | undefined): Uint8Array | undefined {
    if (!a || !b) return a ?? b
    const first = this.#verifyCredential(a)
    const second = this.#verifyCredential(b)
    if (typeof first === 'string') return b
    return typeof second === 'string' || first.serial >= second.serial ? a : b
  }

  #verifyCredential(bytes: Uint8Array): Credential | InvalidCredentialReason {
    return this.#config.admission?.verifyCredential(bytes) ?? 'foreign-operator'
  }
}

/** True if this reason for refusing a node implies that the node was once a valid member. */
const wasOnceAdmitted = (reason: DistrustReason): boolean =>
  reason === 'revoked' || reason === 'expired' || reason === 'token-used'

const noUpdate: CredentialUpdateResult = { isNew: false }

const isAllowedByCertificate = (prefix: Prefix, { announce, pinned }: Certificate): boolean =>
  [...announce, ...pinned].some((allowed) => contains(allowed, prefix))

/** Compares credentials by serial number. The hash breaks ties, so that all nodes pick the same one. */
const isNewer = (a: Credential, b: Credential): boolean =>
  a.serial !== b.serial ? a.serial > b.serial : a.hash < b.hash

/**
 * Decides which of two nodes that used the same join token is admitted. Nodes may disagree on who used it first, so a
 * hash decides instead. The result is arbitrary, but the same everywhere.
 */
function winsTokenConflict(a: Credential<Certificate>, b: Credential<Certificate>): boolean {
  const first = tokenConflictHash(a)
  const second = tokenConflictHash(b)
  return first !== second ? first < second : a.hash < b.hash
}

const tokenConflictHash = ({ token, node }: Certificate): string =>
  nonCryptographicHash(`${token}/${node}`)
