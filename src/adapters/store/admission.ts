/**
 * Builds the configuration that decides which nodes may join the cluster, from this node's keys, certificate file and
 * join token.
 */

import { readFile } from 'node:fs/promises'
import type { Address } from '../../core/ip/address.ts'
import type { AdmissionConfig } from '../../core/vocabulary/config.ts'
import type { OwnNodeState } from '../../core/vocabulary/effect.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import {
  createCredentialVerifier,
  matchesNamePattern,
  parseCredentials,
  parseJoinToken,
  parseOperatorKey,
  signCertificateWithJoinToken,
} from '../../wire/credential.ts'
import { parseCredentialFileLines } from '../../wire/files/credentials.ts'
import type { KeyPair } from '../../wire/signature.ts'

interface AdmissionSettings {
  readonly name: string
  readonly cluster: string
  readonly clusterKey: string | undefined
  readonly operatorKeys: readonly string[]
  readonly certificateFile: string | undefined
  readonly joinToken: string | undefined
  readonly joinTokenFile: string | undefined
  readonly listen: readonly Address[]
}

/**
 * Loads the configuration that decides which nodes are admitted to the cluster. Returns an error message if this
 * node's certificate or join token is invalid.
 */
export async function loadAdmissionConfig({
  config,
  keys,
  stored,
}: {
  config: AdmissionSettings
  keys: KeyPair
  stored: OwnNodeState
}): Promise<AdmissionConfig | string> {
  const { operatorKeys, clusterKey, listen } = config
  const verifyCredential = createCredentialVerifier(
    operatorKeys.flatMap((text) => parseOperatorKey(text) ?? []),
  )
  const mode = operatorKeys.length > 0 ? 'signed' : clusterKey !== undefined ? 'key' : 'open'
  const certificate =
    (await readCertificateFile(config)) ?? (await certificateFromJoinToken(config, keys, stored))
  if (typeof certificate === 'string') return certificate
  return { mode, verifyCredential, listen, ...(certificate ? { certificate } : {}) }
}

async function readCertificateFile({
  certificateFile: path,
}: AdmissionSettings): Promise<Uint8Array | string | undefined> {
  const text = await readCredentialFile(path)
  if (text === undefined) return undefined
  const [certificate] = parseCredentials(text) ?? []
  return (
    certificate ?? `${path} holds no certificate: write what starling admin admit printed into it`
  )
}

/** Creates a certificate from the join token, unless the node has already stored a certificate. */
async function certificateFromJoinToken(
  { joinToken, joinTokenFile, name, cluster }: AdmissionSettings,
  keys: KeyPair,
  stored: OwnNodeState,
): Promise<Uint8Array | string | undefined> {
  if (stored.certificate) return undefined
  const text = joinToken ?? (await readCredentialFile(joinTokenFile))
  if (text === undefined) return undefined
  const where = joinToken === undefined ? joinTokenFile : 'joinToken'
  const token = parseJoinToken(text)
  if (!token) return `${where} holds no join token: write what starling admin token printed`
  const { grant } = token
  if (grant.cluster !== cluster) {
    return `the join token is for cluster ${grant.cluster}, but this node is in ${cluster}: take another token, or set --cluster`
  }
  if (!matchesNamePattern(name, grant.names)) {
    return `the join token is for names like ${grant.names}, and this node is ${name}: set --name`
  }
  return signCertificateWithJoinToken(token, keys.id, name)
}

/**
 * Reads an optional credential file. Returns undefined if no path is set or the file does not exist. Rejects on other
 * errors.
 */
async function readCredentialFile(path: string | undefined): Promise<string | undefined> {
  const bytes = path === undefined ? undefined : await readFile(path).catch(ignoreMissingFile)
  return bytes && parseCredentialFileLines(bytes).join('\n')
}
