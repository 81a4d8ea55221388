/** Signs certificates and revocations for simulated hosts. */

import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { NodeId } from '../../src/core/records/record.ts'
import type { AdmissionConfig } from '../../src/core/vocabulary/config.ts'
import {
  createCredentialVerifier,
  signCertificate,
  signRevocation,
} from '../../src/wire/credential.ts'
import { keyPairFromSeed } from '../../src/wire/signature.ts'

export class SimulatedCertificateIssuer {
  readonly #keys: ReturnType<typeof keyPairFromSeed>
  readonly #cluster: string
  readonly #certificatesByNode = new Map<NodeId, string[]>()
  readonly #revoked = new Set<string>()
  /**
   * The subnets that certificates reserve, and the ids of the nodes that they are reserved for. The checkers tolerate
   * a subnet change if the node or the subnet is in this set.
   */
  readonly #pinnedNodesAndSubnets = new Set<string>()
  #serial = 0

  constructor(cluster: string, seed: Uint8Array) {
    this.#cluster = cluster
    this.#keys = keyPairFromSeed(seed)
  }

  /** Returns the admission settings that make an agent trust the certificates that this operator signs. */
  admissionConfig(certificate: Uint8Array): AdmissionConfig {
    const verifyCredential = createCredentialVerifier([this.#keys.publicKey])
    return { mode: 'signed', verifyCredential, listen: [], certificate }
  }

  certify(node: NodeId, name: string, pinned: readonly Prefix[] = []): Uint8Array {
    if (pinned.length > 0)
      for (const moved of [node, ...pinned.map(({ text }) => text)])
        this.#pinnedNodesAndSubnets.add(moved)
    this.#serial += 1
    const content = {
      cluster: this.#cluster,
      serial: this.#serial,
      node,
      name,
      notAfterMs: undefined,
    }
    const certificate = signCertificate({ ...content, pinned, announce: [] }, this.#keys)
    this.#certificatesByNode.set(node, [
      ...(this.#certificatesByNode.get(node) ?? []),
      certificateToString(certificate),
    ])
    return certificate
  }

  revoke(node: NodeId): Uint8Array {
    for (const certificate of this.#certificatesByNode.get(node) ?? [])
      this.#revoked.add(certificate)
    this.#serial += 1
    return signRevocation(
      { cluster: this.#cluster, serial: this.#serial, subject: node },
      this.#keys,
    )
  }

  isRevoked(certificate: Uint8Array | undefined): boolean {
    return certificate !== undefined && this.#revoked.has(certificateToString(certificate))
  }

  /**
   * True if a certificate could explain why `node` gave up `subnet`: the node was assigned a fixed subnet, or this
   * subnet was assigned to someone.
   */
  mayForceSubnetChange(node: NodeId, subnet: Prefix): boolean {
    return this.#pinnedNodesAndSubnets.has(node) || this.#pinnedNodesAndSubnets.has(subnet.text)
  }
}

const certificateToString = (certificate: Uint8Array): string =>
  Buffer.from(certificate).toString('latin1')
