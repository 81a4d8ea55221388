/**
 * Manages the certificates and revocations that the cluster's operator signs. Installs them, forwards them to peers,
 * and checks all known nodes against them.
 */

import { type Family, isPrivate } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import type { NodeId, NodeRecord, RecordOrTombstone } from '../records/record.ts'
import type { RecordDiskCache } from '../records/record-disk-cache.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type CommandResult, refusalResult, successResult } from '../vocabulary/effect.ts'
import type { AgentEvent } from '../vocabulary/event.ts'
import type { Problem } from '../vocabulary/note.ts'
import { type SyncMessage, syncLimits } from '../vocabulary/sync-message.ts'
import {
  type Certificate,
  type Credential,
  credentialLimits,
  type DistrustReason,
  describeDistrustReason,
  type Revocation,
} from './credential.ts'
import type { TrustStore } from './trust-store.ts'

const sweepIntervalMs = 60_000
/**
 * The maximum number of refused peers' addresses to remember. Without a limit, an attacker could grow the list by
 * connecting from many addresses.
 */
const refusedAddressesMax = 16
const refusalRetentionMs = 600_000
const expiryWarningMs = 7 * 24 * 3_600_000

export interface AdmissionDeps {
  readonly records: RecordMap
  readonly cache: RecordDiskCache
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  readonly store: OwnStateStore
  /** Called with the prefixes whose claims must be re-evaluated. */
  reevaluateClaims(prefixes: Iterable<Prefix>): void
  onNodesExpelled(): void
}

export class AdmissionControl {
  readonly trust: TrustStore
  readonly #context: AgentContext
  readonly #deps: AdmissionDeps
  readonly #sweepTimer: Timer
  /** For each remote host address, the last peer that was refused admission from there, and when. */
  readonly #lastRefusalByHost = new Map<string, { readonly peer: NodeId; readonly at: Millis }>()
  /** For each join token that was used twice, the two nodes that used it. */
  readonly #reusedTokens = new Map<NodeId, readonly NodeId[]>()
  /** The certificate that each connected peer showed in its handshake. */
  readonly #peerCertificates = new Map<NodeId, Uint8Array>()

  constructor(context: AgentContext, trust: TrustStore, deps: AdmissionDeps) {
    this.#context = context
    this.trust = trust
    this.#deps = deps
    this.#sweepTimer = context.createTimer('trust', () => this.#sweep())
  }

  start(): void {
    this.#checkOwnCertificate()
    this.checkOpenAdmission()
    if (this.#context.config.admission) this.#sweepTimer.dueIn(sweepIntervalMs)
  }

  #sweep(): void {
    this.#checkOwnCertificate()
    this.#expelUnauthorized()
    for (const [address, { at }] of this.#lastRefusalByHost) {
      if (this.#context.now - at < refusalRetentionMs) continue
      this.#lastRefusalByHost.delete(address)
      this.#context.reportProblems(`refused/${address}`)
    }
    this.#sweepTimer.dueIn(sweepIntervalMs)
  }

  /**
   * Returns why another node's record or tombstone is refused, or undefined if it is admitted. Pass 0 as `remainMs`
   * for an expired tombstone.
   */
  reasonToRefuseEntry(body: RecordOrTombstone, remainMs: Millis): DistrustReason | undefined {
    return this.trust.reasonToRefuseEntry(body, remainMs, this.#context.wallMs)
  }

  /** Installs credentials from the operator. They are on the disk before the command is answered. */
  installCredentials(credentials: readonly Uint8Array[]): CommandResult {
    const results = credentials.map((bytes) => this.#installOne(bytes))
    if (results.some(({ ok }) => ok)) {
      this.#deps.store.markChanged()
      this.#checkOwnCertificate()
      this.#expelUnauthorized()
    }
    const failed = results.find(({ ok }) => !ok)
    if (failed) return failed
    return results.length > 0
      ? successResult(results.map(({ message }) => message).join('; '))
      : refusalResult('no-paper', 'it holds neither a certificate nor a revocation')
  }

  /**
   * Called when a record is admitted. If the node joined with a token, records the token's use and informs the other
   * nodes.
   */
  recordTokenUse({ origin, certificate }: NodeRecord): void {
    const credential = this.trust.verifyCertificate(origin, certificate)
    if (typeof credential === 'object' && credential.token)
      this.receiveCredentials([credential.bytes], undefined)
  }

  /** Called when a node's certificate is refused because another node has already used the same join token. */
  reportTokenReuse(node: NodeId, certificate: Uint8Array | undefined): void {
    const credential = this.trust.verifyCertificate(node, certificate)
    if (typeof credential === 'object') this.#reportTokenUsedTwice(credential)
  }

  /**
   * Sends a peer the digest of our revocations and used join tokens, so that the peer can tell whether it has the
   * same. Called in every anti-entropy round.
   */
  sendTrustDigest(peer: NodeId): void {
    if (this.trust.mode !== 'signed') return
    this.#context.send(peer, { type: 'trust', digest: this.trust.digest, asks: true })
  }

  handleDigest(peer: NodeId, { digest, asks }: Extract<SyncMessage, { type: 'trust' }>): void {
    const { trust } = this
    if (trust.mode !== 'signed' || digest === trust.digest) return
    this.#sendCredentials(peer, trust.credentials)
    // Reply with our digest, so that the peer can send any credentials that this node lacks.
    if (asks) this.#context.send(peer, { type: 'trust', digest: trust.digest, asks: false })
  }

  /** Stores credentials received from a peer or in a record, and forwards those that are new. */
  receiveCredentials(credentials: readonly Uint8Array[], from: NodeId | undefined): void {
    if (this.trust.mode !== 'signed') return
    const newCredentials = credentials.filter((bytes) => {
      const learned = this.trust.storeCredential(bytes)
      if (learned.displacedCertificate) this.#reportTokenUsedTwice(learned.displacedCertificate)
      if (learned.revoked) this.#handleRevocation(learned.revoked)
      return learned.isNew
    })
    if (newCredentials.length === 0) return
    this.#deps.store.markChanged()
    this.#broadcast(newCredentials, from)
    this.#checkOwnCertificate()
    this.#expelUnauthorized()
  }

  handlePeerRefused({
    peer,
    address,
    certificate,
  }: Extract<AgentEvent, { type: 'peer-refused' }>): void {
    const shown = certificate.length === 0 ? undefined : certificate
    const why = this.trust.reasonToDistrust(peer, shown, this.#context.wallMs) ?? 'no-certificate'
    if (why === 'token-used') this.reportTokenReuse(peer, shown)
    const host = hostOf(address)
    const isKnown = this.#lastRefusalByHost.has(host)
    if (!isKnown && this.#lastRefusalByHost.size >= refusedAddressesMax) return
    this.#lastRefusalByHost.set(host, { peer, at: this.#context.now })
    // Report each address only once, even if the peer there keeps changing its name.
    if (isKnown) return
    const credential = this.trust.verifyCertificate(peer, shown)
    const name = typeof credential === 'object' ? credential.name : ''
    const problem = { code: 'peer-refused', node: peer, name, address, why } as const
    this.#context.reportProblems(`refused/${host}`, problem)
  }

  /**
   * Called when a peer is admitted to the cluster. Clears any `peer-refused` problem that was reported for the peer or
   * for its address.
   */
  handlePeerAdmitted(peer: NodeId, address: string, certificate: Uint8Array | undefined): void {
    if (certificate) this.#peerCertificates.set(peer, certificate)
    // Check the peer's certificate again, because it may have been revoked during the handshake.
    this.#disconnectIfUnauthorized(peer)
    for (const [host, refused] of this.#lastRefusalByHost) {
      if (refused.peer !== peer && host !== hostOf(address)) continue
      this.#lastRefusalByHost.delete(host)
      this.#context.reportProblems(`refused/${host}`)
    }
  }

  handleDisconnect(peer: NodeId): void {
    this.#peerCertificates.delete(peer)
  }

  /** Explains why the node with this certificate is refused, or returns undefined. */
  explainRefusal(peer: NodeId, certificate: Uint8Array): string | undefined {
    if (this.trust.mode !== 'signed') return undefined
    const shown = certificate.length === 0 ? undefined : certificate
    const reason = this.trust.reasonToDistrust(peer, shown, this.#context.wallMs)
    return reason ? describeDistrustReason(reason) : undefined
  }

  problems(): Problem[] {
    const { trust } = this
    const { config, wallMs } = this.#context
    const { self: node, name } = config
    const problems: Problem[] = []
    const isCertified = trust.mode === 'signed' && this.#context.isMet('admission')
    const endsMs = isCertified ? trust.ownCertificate?.notAfterMs : undefined
    if (endsMs !== undefined && endsMs - wallMs < expiryWarningMs) {
      problems.push({ code: 'certificate-expires', node, name, inMs: endsMs - wallMs })
    }
    const prefixes = this.#deps.own.forbiddenPrefixes.map(({ text }) => text)
    if (prefixes.length > 0) problems.push({ code: 'announce-not-allowed', prefixes })
    return problems
  }

  /**
   * Reports a problem if this agent listens on a public address while letting any node join. Open admission is fine in
   * a lab, but not on the internet.
   */
  checkOpenAdmission(): void {
    const { admission } = this.#context.config
    const listen = admission?.listen ?? []
    // True if the agent listens on this family's wildcard address. Listening on `::` does not cover IPv4, because that
    // socket is IPv6-only.
    const listensOnWildcard = (family: Family) =>
      listen.some((at) => at.family === family && at.value === 0n)
    const reachable = [
      ...this.#deps.own.uplink.nextHops.filter((hop) => listensOnWildcard(hop.family)),
      ...listen.filter(({ value }) => value !== 0n),
    ]
    const publicAddresses = reachable
      .filter((address) => !isPrivate(address))
      .map(({ text }) => text)
    if (this.trust.mode === 'open' && admission && publicAddresses.length > 0) {
      this.#context.reportProblems('open', {
        code: 'open-admission',
        addresses: [...new Set(publicAddresses)],
      })
    } else this.#context.reportProblems('open')
  }

  #installOne(bytes: Uint8Array): CommandResult {
    const { trust } = this
    const { config, wallMs } = this.#context
    const credential = config.admission?.verifyCredential(bytes) ?? 'foreign-operator'
    if (typeof credential === 'string')
      return refusalResult(credential, `it is refused: ${describeDistrustReason(credential)}`)
    if (credential.kind === 'revocation') return this.#installRevocation(credential)
    const reason = trust.reasonToDistrust(config.self, bytes, wallMs)
    if (reason) return refusalResult(reason, `it is refused: ${describeDistrustReason(reason)}`)
    if (credential.name !== config.name) {
      return refusalResult(
        'wrong-name',
        `it is for the name ${credential.name}, and this node is ${config.name}: start the agent with --name ${credential.name}, or sign another certificate`,
      )
    }
    const isCertified = trust.mode === 'signed' && this.#context.isMet('admission')
    if (isCertified && (trust.ownCertificate?.serial ?? -1) > credential.serial) {
      return refusalResult('older-certificate', 'this node has a certificate that was signed later')
    }
    trust.setCertificate(bytes)
    return successResult(`installed the certificate of ${credential.name}`)
  }

  #installRevocation({ bytes, cluster, subject }: Credential<Revocation>): CommandResult {
    const { trust } = this
    if (trust.mode !== 'signed') {
      return refusalResult('not-signed', 'this agent has no operatorKey, and ignores revocations')
    }
    if (cluster !== this.#context.config.cluster) {
      return refusalResult(
        'foreign-cluster',
        `it is refused: ${describeDistrustReason('foreign-cluster')}`,
      )
    }
    if (trust.revocationCount >= credentialLimits.stored) {
      return refusalResult(
        'too-many-revocations',
        `${credentialLimits.stored} revocations are kept: make a new operator key and certify the nodes anew`,
      )
    }
    if (!trust.storeCredential(bytes).isNew) return successResult(`${subject} was revoked before`)
    this.#handleRevocation(subject)
    this.#broadcast([bytes], undefined)
    return successResult(`revoked ${subject}; the cluster is told`)
  }

  #broadcast(credentials: readonly Uint8Array[], except: NodeId | undefined): void {
    for (const peer of this.#deps.peers.ids()) {
      if (peer !== except) this.#sendCredentials(peer, credentials)
    }
  }

  #sendCredentials(peer: NodeId, credentials: readonly Uint8Array[]): void {
    let part: Uint8Array[] = []
    let batchBytes = 0
    const flush = (): void => {
      if (part.length > 0) this.#context.send(peer, { type: 'papers', credentials: part })
      part = []
      batchBytes = 0
    }
    for (const bytes of credentials) {
      if (
        batchBytes + bytes.length > syncLimits.targetBytes ||
        part.length >= credentialLimits.perMessage
      )
        flush()
      part.push(bytes)
      batchBytes += bytes.length + 8
    }
    flush()
  }

  #reportTokenUsedTwice(loser: Pick<Certificate, 'token' | 'node' | 'name'>): void {
    const { token, node, name } = loser
    const holder = this.trust.otherUserOfToken(loser)
    if (!token || !holder || this.trust.isRevoked(holder)) return
    this.#reusedTokens.set(token, [holder.node, node])
    this.#context.reportProblems(`token/${token}`, {
      code: 'token-used-twice',
      token,
      admitted: holder.node,
      admittedName: holder.name,
      refused: node,
      refusedName: name,
    })
  }

  /**
   * Called when the operator revokes a node or a join token. Frees any subnets that the revoked node's certificate
   * assigned to it.
   */
  #handleRevocation(subject: NodeId): void {
    for (const [token, users] of this.#reusedTokens) {
      if (token !== subject && !users.includes(subject)) continue
      this.#reusedTokens.delete(token)
      this.#context.reportProblems(`token/${token}`)
    }
    this.#deps.reevaluateClaims(this.trust.pinnedSubnets)
  }

  /** Forgets all nodes that are no longer admitted, which removes their routes and frees their subnets. */
  #expelUnauthorized(): void {
    if (this.trust.mode !== 'signed') return
    const { records } = this.#deps
    const { config, now } = this.#context
    for (const peer of this.#peerCertificates.keys()) this.#disconnectIfUnauthorized(peer)
    for (const { entry, remainMs } of records.allEntriesWithTtl(now)) {
      const { body } = entry
      const why =
        remainMs > 0 && body.origin !== config.self && this.reasonToRefuseEntry(body, remainMs)
      if (!why || !records.forget(body.origin)) continue
      this.#context.emit({ type: 'disconnect', peer: body.origin })
      this.#deps.cache.storeSoon(0)
      this.#deps.onNodesExpelled()
      if (body.kind !== 'record') continue
      this.#context.note({ code: 'node-expelled', node: body.origin, name: body.name, why })
    }
  }

  /**
   * Disconnects a peer if the certificate from its handshake has become invalid. Skips peers whose node record is
   * known, because the record may carry a newer certificate and is validated separately.
   */
  #disconnectIfUnauthorized(peer: NodeId): void {
    const certificate = this.#peerCertificates.get(peer)
    if (!certificate || this.#deps.records.record(peer)) return
    if (this.explainRefusal(peer, certificate)) this.#context.emit({ type: 'disconnect', peer })
  }

  #checkOwnCertificate(): void {
    const { self: node, name } = this.#context.config
    const why = this.trust.ownDistrustReason(this.#context.wallMs)
    if (!why) {
      this.#context.markMet('admission')
      return this.#context.reportProblems('admission')
    }
    this.#context.markUnmet('admission')
    const certified = this.trust.ownCertificate?.name ?? ''
    this.#context.reportProblems('admission', {
      code: 'not-admitted-self',
      node,
      name,
      why,
      certified,
    })
  }
}

const hostOf = (address: string): string => address.replace(/:[0-9]+$/, '')
