/**
 * Decides which nodes belong to the cluster. Checks certificates, and remembers revocations and which node has used
 * each join token.
 */

import type { CoreConfig } from '../config.ts'
import type { OwnNodeState } from '../effect.ts'
import type { Family } from '../ip/address.ts'
import { contains, type Prefix } from '../ip/prefix.ts'
import { Digest, textHash } from '../records/digest.ts'
import type { NodeId, NodeRecord, RecordOrTombstone } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'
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
  readonly news: boolean
  /**
   * A join token admits only one node. If two certificates were issued with the same token, this is the certificate of
   * the node that was displaced.
   */
  readonly rival?: Credential<Certificate> | undefined
  readonly revoked?: NodeId
}

/** How long a certificate is still accepted after it expires, to allow for wrong clocks. */
const graceMs = 24 * 3_600_000
/** The start of 2020. A clock that shows an earlier time was never set, and cannot be used to check expiry. */
const earliestValidTimestampMs = 1_577_836_800_000

export class TrustStore {
  readonly #config: CoreConfig
  readonly #revocations = new Map<NodeId, Credential<Revocation>>()
  /** For each join token that has been used, the certificate of the node that joined with it. */
  readonly #tokenUses = new Map<NodeId, Credential<Certificate>>()
  readonly #digest = new Digest()
  /** The certificates in which the operator has assigned (pinned) a subnet to the node. */
  readonly #pinning = new Map<NodeId, Credential<Certificate>>()
  /** For each subnet, the certificates in which the operator has assigned that subnet to a node. */
  readonly #pins = new Map<string, Map<NodeId, Credential<Certificate>>>()
  #certificate: Uint8Array | undefined

  constructor(config: CoreConfig, { certificate, credentials = [] }: OwnNodeState) {
    this.#config = config
    this.#certificate = this.#newer(certificate, config.admission?.certificate)
    for (const bytes of credentials) this.learn(bytes)
  }

  get mode(): AdmissionMode {
    return this.#config.admission?.mode ?? 'open'
  }

  get certificate(): Uint8Array | undefined {
    return this.#certificate
  }

  /** Returns the `certificate` field for this node's record, or an empty object if the node has no certificate. */
  get shown(): { certificate?: Uint8Array } {
    return this.#certificate ? { certificate: this.#certificate } : {}
  }

  get digest(): string {
    return this.#digest.root
  }

  get revocations(): number {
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

  pinned(family: Family): Prefix | undefined {
    return this.own?.pinned.find((prefix) => prefix.family === family)
  }

  /**
   * Indexes a node's pinned subnets, which the operator has assigned to it in its certificate (`bytes`). Returns the
   * subnets whose owner may have changed.
   */
  updatePins(node: NodeId, bytes: Uint8Array | undefined): readonly Prefix[] {
    if (this.mode !== 'signed') return []
    const before = this.#pinning.get(node)
    const credential = this.certificateOf(node, bytes)
    const after =
      typeof credential === 'object' && credential.pinned.length > 0 ? credential : undefined
    if (before?.hash === after?.hash) return []
    for (const { text } of before?.pinned ?? []) {
      const credentials = this.#pins.get(text)
      credentials?.delete(node)
      if (credentials?.size === 0) this.#pins.delete(text)
    }
    for (const { text } of after?.pinned ?? []) {
      const credentials = this.#pins.get(text) ?? new Map<NodeId, Credential<Certificate>>()
      if (after) this.#pins.set(text, credentials.set(node, after))
    }
    if (after) this.#pinning.set(node, after)
    else this.#pinning.delete(node)
    return [...(before?.pinned ?? []), ...(after?.pinned ?? [])]
  }

  /**
   * Returns the node to which the operator assigned the subnet. If the certificates of several nodes name it, the
   * newest unrevoked one decides.
   */
  pinnedTo({ text }: Prefix): NodeId | undefined {
    let newest: Credential<Certificate> | undefined
    for (const credential of this.#pins.get(text)?.values() ?? []) {
      if (!this.isRevoked(credential) && (!newest || isNewer(credential, newest)))
        newest = credential
    }
    return newest?.node
  }

  get pins(): Prefix[] {
    return [...this.#pinning.values()].flatMap(({ pinned }) => pinned)
  }

  get own(): Certificate | undefined {
    const credential = this.#certificate && this.#read(this.#certificate)
    return typeof credential === 'object' && credential.kind === 'certificate'
      ? credential
      : undefined
  }

  ownFault(wallMs: Millis): DistrustReason | undefined {
    if (this.mode !== 'signed') return undefined
    const { self, name } = this.#config
    const fault = this.standing(self, this.#certificate, wallMs)
    return fault ?? (this.own?.name === name ? undefined : 'wrong-name')
  }

  mayAnnounce(prefix: Prefix): boolean {
    return this.mode !== 'signed' || (this.own !== undefined && isAllowed(prefix, this.own))
  }

  carry(certificate: Uint8Array): void {
    this.#certificate = certificate
  }

  /**
   * Decodes a certificate and checks that this cluster's operator issued it for `node`. Returns the certificate, or the
   * reason why it is invalid.
   */
  certificateOf(
    node: NodeId,
    bytes: Uint8Array | undefined,
  ): Credential<Certificate> | DistrustReason {
    if (!bytes) return 'no-certificate'
    const credential = this.#read(bytes)
    if (typeof credential === 'string') return credential
    if (credential.kind !== 'certificate') return 'malformed'
    if (credential.cluster !== this.#config.cluster) return 'foreign-cluster'
    return credential.node === node ? credential : 'other-node'
  }

  standing(
    node: NodeId,
    bytes: Uint8Array | undefined,
    wallMs: Millis,
  ): DistrustReason | undefined {
    const certificate = this.certificateOf(node, bytes)
    if (typeof certificate === 'string') return certificate
    if (this.isRevoked(certificate)) return 'revoked'
    const { notAfterMs = Number.POSITIVE_INFINITY } = certificate
    if (wallMs > earliestValidTimestampMs && wallMs > notAfterMs + graceMs) return 'expired'
    const holder = this.holderOf(certificate)
    return holder && precedes(holder, certificate) ? 'token-used' : undefined
  }

  /** If a node other than `node` has already used this join token, returns that other node's certificate. */
  holderOf({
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
  refuses(body: RecordOrTombstone, remainMs: Millis, wallMs: Millis): DistrustReason | undefined {
    if (this.mode !== 'signed') return undefined
    if (body.kind === 'record') return this.#refusesRecord(body, wallMs)
    const wasMember = this.#refusesRecord(body.ended.body, wallMs)
    if (wasMember && !wasOnceAdmitted(wasMember)) return wasMember
    const fault = this.standing(body.author, body.certificate, wallMs)
    // Accept two kinds of tombstone even if their author is no longer admitted: one that announces the author's own
    // departure, and one that has expired. Some nodes may already have them, so refusing them would keep the cluster
    // from converging.
    return fault && wasOnceAdmitted(fault) && (body.reason === 'left' || remainMs <= 0)
      ? undefined
      : fault
  }

  /**
   * Stores a revocation, or a certificate that was issued with a join token. The certificate shows which node used the
   * token. Other credentials are ignored.
   */
  learn(bytes: Uint8Array): CredentialUpdateResult {
    const credential = this.#read(bytes)
    if (typeof credential === 'string' || credential.cluster !== this.#config.cluster)
      return nothing
    if (credential.kind === 'revocation') {
      const news = this.#storeIfPreferred(
        this.#revocations,
        credential.subject,
        credential,
        isNewer,
      )
      return news ? { news, revoked: credential.subject } : nothing
    }
    const { token } = credential
    if (!token) return nothing
    const before = this.#tokenUses.get(token)
    const news = this.#storeIfPreferred(this.#tokenUses, token, credential, precedes)
    return { news, rival: news && before?.node !== credential.node ? before : undefined }
  }

  #refusesRecord(record: NodeRecord, wallMs: Millis): DistrustReason | undefined {
    const certificate = this.certificateOf(record.origin, record.certificate)
    if (typeof certificate === 'string') return certificate
    const fault = this.standing(record.origin, record.certificate, wallMs)
    if (fault) return fault
    if (record.name !== certificate.name) return 'wrong-name'
    const isPinnedElsewhere = record.claims.some(({ prefix }) =>
      certificate.pinned.some((pin) => pin.family === prefix.family && pin.text !== prefix.text),
    )
    if (isPinnedElsewhere) return 'wrong-prefix'
    return record.extras.every((extra) => isAllowed(extra, certificate))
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
    goesBefore: (a: P, b: P) => boolean,
  ): boolean {
    const before = kept.get(key)
    if (before ? before.hash === credential.hash || !goesBefore(credential, before) : false)
      return false
    if (!before && kept.size >= credentialLimits.kept) return false
    if (before) this.#digest.toggle(before.hash, before.hash)
    this.#digest.toggle(credential.hash, credential.hash)
    kept.set(key, credential)
    return true
  }

  /** Returns whichever of the two certificates was signed later. */
  #newer(a: Uint8Array | undefined, b: Uint8Array | undefined): Uint8Array | undefined {
    if (!a || !b) return a ?? b
    const first = this.#read(a)
    const second = this.#read(b)
    if (typeof first === 'string') return b
    return typeof second === 'string' || first.serial >= second.serial ? a : b
  }

  #read(bytes: Uint8Array): Credential | InvalidCredentialReason {
    return this.#config.admission?.read(bytes) ?? 'foreign-operator'
  }
}

/** True if this reason for refusing a node implies that the node was once a valid member. */
const wasOnceAdmitted = (fault: DistrustReason): boolean =>
  fault === 'revoked' || fault === 'expired' || fault === 'token-used'

const nothing: CredentialUpdateResult = { news: false }

const isAllowed = (prefix: Prefix, { announce, pinned }: Certificate): boolean =>
  [...announce, ...pinned].some((allowed) => contains(allowed, prefix))

/** Compares credentials by serial number. The hash breaks ties, so that all nodes pick the same one. */
const isNewer = (a: Credential, b: Credential): boolean =>
  a.serial !== b.serial ? a.serial > b.serial : a.hash < b.hash

/**
 * Decides which of two nodes that used the same join token is admitted. Nodes may disagree on who used it first, so a
 * hash decides instead. The result is arbitrary, but the same everywhere.
 */
function precedes(a: Credential<Certificate>, b: Credential<Certificate>): boolean {
  const first = rank(a)
  const second = rank(b)
  return first !== second ? first < second : a.hash < b.hash
}

const rank = ({ token, node }: Certificate): string => textHash(`${token}/${node}`)
