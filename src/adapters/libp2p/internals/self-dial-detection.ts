/**
 * When a peer presents this node's own identity, determines whether the peer is this very process or a clone. Comparing
 * addresses would not work, because NAT changes them.
 */

import { randomBytes } from 'node:crypto'
import type { ConnectionEncrypter, PeerId, SecuredConnection } from '@libp2p/interface'
import { type NoiseExtensions, noise } from '@libp2p/noise'
import QuickLRU from 'quick-lru'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { toMultiaddrConnection } from './connection.ts'

export type EncrypterFactory = (
  components: Parameters<ReturnType<typeof noise>>[0],
) => ConnectionEncrypter

/** The error message used to abort a connection when this process has dialled itself. */
export const selfConnectionErrorMessage = 'this process has reached itself'

/**
 * Creates a Noise encrypter that detects when this process has connected to itself.
 *
 * Each handshake carries a random nonce. If we receive one of our own nonces, we are talking to ourselves. The nonce
 * is new for every handshake, so that a cloned virtual machine does not share it. It travels in Noise's WebTransport
 * field, which TCP peers ignore.
 */
export function noiseWithSelfDialDetection(
  onCloneDetected: (address: Address) => void,
): EncrypterFactory {
  // The nonces that we sent recently. The cache is large enough for the maximum number of concurrent handshakes.
  const sent = new QuickLRU<string, true>({ maxSize: 1_024 })
  const nonces: Uint8Array[] = []
  const runHandshake = async (
    secure: () => Promise<SecuredConnection<NoiseExtensions>>,
    self: PeerId,
  ) => {
    nonces[0] = randomBytes(16)
    sent.set(nonces[0].join(), true)
    const secured = await secure()
    const nonce = secured.remoteExtensions?.webtransportCerthashes[0]?.join() ?? ''
    if (secured.remotePeer.equals(self) && sent.has(nonce))
      throw new Error(selfConnectionErrorMessage)
    return secured
  }
  return (components) => {
    const { peerId } = components
    const inner = noise({ extensions: { webtransportCerthashes: nonces } })(components)
    return {
      protocol: inner.protocol,
      async secureInbound(below, options) {
        const secured = await runHandshake(() => inner.secureInbound(below, options), peerId)
        const { remoteAddr } = toMultiaddrConnection(below)
        const ip = remoteAddr.getComponents().find(({ name }) => name === 'ip4' || name === 'ip6')
        const address = parseAddress(ip?.value ?? '')
        // A peer with our own identity is a clone of this node. Report it here, because libp2p will close the
        // connection silently.
        if (address && secured.remotePeer.equals(peerId)) onCloneDetected(address)
        return secured
      },
      secureOutbound: (below, options) =>
        runHandshake(() => inner.secureOutbound(below, options), peerId),
    }
  }
}
