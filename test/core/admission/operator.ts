/** Provides an operator key pair for tests, credentials signed with it, and settings that make agents trust it. */

import type { Certificate } from '../../../src/core/admission/credential.ts'
import type { AdmissionConfig } from '../../../src/core/vocabulary/config.ts'
import {
  createCredentialVerifier,
  createJoinToken,
  type JoinToken,
  signCertificate,
  signCertificateWithJoinToken,
  signRevocation,
} from '../../../src/wire/credential.ts'
import { keyPairFromSeed } from '../../../src/wire/signature.ts'
import { type NodeFixture, testClusterName } from '../fixtures.ts'

export const operatorKeyPair = keyPairFromSeed(new Uint8Array(32).fill(200))
export const untrustedOperatorKeyPair = keyPairFromSeed(new Uint8Array(32).fill(201))

export const verifyTestCredential = createCredentialVerifier([operatorKeyPair.publicKey])

type CertificateContent = Omit<Certificate, 'kind' | 'token'>

export const certificateContentFor = (
  node: NodeFixture,
  overrides: Partial<CertificateContent> = {},
): CertificateContent => ({
  cluster: testClusterName,
  serial: 1,
  node: node.id,
  name: node.name,
  pinned: [],
  announce: [],
  notAfterMs: undefined,
  ...overrides,
})

export const certificateFor = (
  node: NodeFixture,
  overrides: Partial<CertificateContent> = {},
  signer = operatorKeyPair,
): Uint8Array => signCertificate(certificateContentFor(node, overrides), signer)

export const makeRevocation = (
  node: Pick<NodeFixture, 'id'>,
  serial = 2,
  signer = operatorKeyPair,
): Uint8Array => signRevocation({ cluster: testClusterName, serial, subject: node.id }, signer)

export const makeJoinToken = (
  number: number,
  options: { names?: string; notAfterMs?: number } = {},
): JoinToken =>
  createJoinToken(
    {
      cluster: testClusterName,
      serial: 1,
      names: options.names ?? '*',
      notAfterMs: options.notAfterMs,
    },
    operatorKeyPair,
    new Uint8Array(32).fill(number),
  )

export const certificateFromToken = (token: JoinToken, node: NodeFixture): Uint8Array =>
  signCertificateWithJoinToken(token, node.id, node.name)

/**
 * Returns the settings for a cluster that admits only nodes with a certificate from the operator. Omit `certificate`
 * for a node that has none.
 */
export const configRequiringCertificates = (
  certificate?: Uint8Array,
): { admission: AdmissionConfig } => ({
  admission: {
    mode: 'signed',
    verifyCredential: verifyTestCredential,
    listen: [],
    ...(certificate ? { certificate } : {}),
  },
})
