/** Secures a connection with Noise, and then exchanges node certificates. A peer that is refused is told why. */

import type { MessageStream, SecuredConnection } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { credentialLimits } from '../../core/admission/credential.ts'
import type { NodeId } from '../../core/records/record.ts'
import { toMultiaddrConnection } from './internals/connection.ts'
import type { EncrypterFactory } from './internals/self-dial-detection.ts'
import { formatRemoteAddress } from './remote-address.ts'

export interface HandshakeCredentials {
  /** True if peers need a certificate to connect to this node. */
  readonly required: boolean
  readonly ownCertificate: () => Uint8Array | undefined
  /**
   * Returns why a peer with this certificate is refused, or undefined if it is admitted. An empty array means that the
   * peer has no certificate.
   */
  readonly refusalReason: (peer: NodeId, certificate: Uint8Array) => string | undefined
}

export interface RefusedPeer {
  readonly peer: NodeId
  readonly address: string
  readonly certificate: Uint8Array
}

export interface CertificateCheckListener {
  refused(refused: RefusedPeer): void
  admitted?(peer: NodeId, certificate: Uint8Array): void
}

/** Marks an error message as a refusal by the peer. The peer's reason follows this prefix. */
const refusalPrefix = 'not admitted: '

/**
 * Returns the encryption protocols in order of preference. A node that does not require certificates still presents its
 * own certificate to peers that require one.
 */
export function createEncrypterFactories(
  noise: EncrypterFactory,
  credentials: HandshakeCredentials | undefined,
  listener: CertificateCheckListener,
): EncrypterFactory[] {
  if (!credentials) return [noise]
  const certified: EncrypterFactory = (components) => {
    const inner = noise(components)
    const prove = createCertificateExchange(credentials, listener)
    return {
      protocol: '/starling/certified/1.0.0',
      secureInbound: async (below, options) =>
        prove(await inner.secureInbound(below, options), remoteAddressOf(below), options?.signal),
      secureOutbound: async (below, options) =>
        prove(await inner.secureOutbound(below, options), remoteAddressOf(below), options?.signal),
    }
  }
  return credentials.required ? [certified] : [noise, certified]
}

/** Extracts the peer's reason from the error of a refused connection. */
export function parseRefusalReason(message: string): string | undefined {
  const at = message.indexOf(refusalPrefix)
  return at < 0 ? undefined : message.slice(at + refusalPrefix.length)
}

function createCertificateExchange(
  { required, ownCertificate, refusalReason }: HandshakeCredentials,
  listener: CertificateCheckListener,
) {
  return async (
    secured: SecuredConnection,
    address: string,
    signal: AbortSignal | undefined,
  ): Promise<SecuredConnection> => {
    const peer = secured.remotePeer.toString() as NodeId
    const options = signal ? { signal } : {}
    const frames = lpStream(secured.connection, { maxDataLength: credentialLimits.bytes })
    await frames.write(ownCertificate() ?? new Uint8Array(), options)
    const certificate = new Uint8Array((await frames.read(options)).subarray())
    const why = refusalReason(peer, certificate)
    // Send our verdict: the reason for refusing the peer, or an empty frame to admit it.
    await frames.write(Buffer.from(why ?? ''), options)
    const verdict = Buffer.from((await frames.read(options)).subarray()).toString()
    if (verdict !== '') throw new Error(`${refusalPrefix}${sanitizeText(verdict)}`)
    if (why !== undefined) {
      listener.refused({ peer, address, certificate })
      // Wait before closing, so that the peer can read why it was refused. The handshake timeout bounds this wait.
      await frames.read(options).catch(() => undefined)
      throw new Error(`refused: ${why}`)
    }
    if (required) listener.admitted?.(peer, certificate)
    return { ...secured, connection: frames.unwrap() }
  }
}

const remoteAddressOf = (below: MessageStream): string =>
  formatRemoteAddress(toMultiaddrConnection(below))

/** Makes an untrusted string safe to print. */
const sanitizeText = (text: string): string => text.replace(/[^ -~]/g, '?').slice(0, 200)
