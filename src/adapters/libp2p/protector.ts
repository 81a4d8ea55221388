/**
 * Implements libp2p's pre-shared key protocol (pnet 1.0.0). Unlike libp2p, it accepts several keys, so that a cluster
 * can rotate its key.
 */

import { randomBytes } from 'node:crypto'
import type { AbortOptions, ConnectionProtector, MultiaddrConnection } from '@libp2p/interface'
import { AbstractMultiaddrConnection, byteStream, type SendResult } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import QuickLRU from 'quick-lru'
import xsalsa20, { type Xor } from 'xsalsa20'
import { socketOf, toMultiaddrConnection } from './internals/connection.ts'

const nonceBytes = 24
/**
 * The multistream-select header, which both sides send first. A key is correct if it decrypts the first bytes to this
 * header.
 */
const multistreamHeader = Buffer.from('\x13/multistream/1.0.0\n')

/**
 * If the peer closes a connection within this time, we assume that it refused our cluster key. If it closes the
 * connection later, it may simply have timed out.
 */
const keyRefusalWindowMs = 3_000

/**
 * After a peer refuses our newest cluster key, we offer it a fallback key for this long. Then we try the newest key
 * again, because the peer may have started to require it.
 */
const fallbackKeyLifetimeMs = 10_000

/** Callbacks that report the progress of each connection's cluster-key handshake. */
export interface HandshakeListener {
  onTcpConnected(address: Multiaddr): void
  /** Called when the peer has a different cluster key, or no key. `evidence` describes the symptom. */
  onKeyRefused(address: Multiaddr, evidence: string): void
  /** Called with the cluster key that each inbound or outbound connection uses. */
  onKeyChosen(connection: MultiaddrConnection, key: Uint8Array): void
}

/**
 * Creates a libp2p connection protector. It offers the first cluster key when dialling, and accepts any of the keys
 * from peers. If there are no keys, it only detects peers that require one.
 */
export function clusterKeyProtector(
  currentKeys: () => readonly Uint8Array[],
  listener: HandshakeListener,
): () => ConnectionProtector {
  // The key to offer next at each address. The dialling side sends first, so it must guess which key the peer accepts.
  // After a refusal, it moves on to its next key.
  const nextKeyByAddress = new QuickLRU<string, Uint8Array>({
    maxSize: 4_096,
    maxAge: fallbackKeyLifetimeMs,
  })
  return () => ({
    async protect(connection, options) {
      const tcpConnection = toMultiaddrConnection(connection)
      const keys = currentKeys()
      if (connection.direction === 'inbound')
        return keys.length > 0
          ? acceptInbound(tcpConnection, keys, listener, options)
          : tcpConnection
      listener.onTcpConnected(tcpConnection.remoteAddr)
      if (keys.length === 0) return abortIfPeerRequiresKey(tcpConnection, listener)
      const address = tcpConnection.remoteAddr.toString()
      const next = nextKeyByAddress.get(address)
      const index = next ? Math.max(0, keys.indexOf(next)) : 0
      const offered = keys[index] as Uint8Array
      listener.onKeyChosen(tcpConnection, offered)
      let refusableUntil = performance.now() + keyRefusalWindowMs
      socketOf(tcpConnection)
        .prependOnceListener('end', handleHangUp)
        .prependOnceListener('error', handleHangUp)
      function handleHangUp(): void {
        if (refusableUntil > 0)
          nextKeyByAddress.set(address, keys[(index + 1) % keys.length] as Uint8Array)
        if (performance.now() > refusableUntil) return
        listener.onKeyRefused(
          tcpConnection.remoteAddr,
          "it hangs up when it is offered this node's cluster key",
        )
      }
      const onKeyAccepted = () => {
        refusableUntil = 0
      }
      const { nonces, stream } = await exchangeNonces(tcpConnection, options)
      return new EncryptedConnection(stream.unwrap(), { ...nonces, key: offered, onKeyAccepted })
    },
  })
}

/**
 * Aborts an outbound connection if the peer requires a cluster key. Used when this node has no key. A peer that
 * requires a key opens with a nonce, and would wait for our nonce until it timed out.
 */
function abortIfPeerRequiresKey(
  connection: MultiaddrConnection,
  listener: HandshakeListener,
): MultiaddrConnection {
  socketOf(connection).prependOnceListener('data', (first: Buffer) => {
    if (first.length !== nonceBytes || first.includes(multistreamHeader)) return
    listener.onKeyRefused(
      connection.remoteAddr,
      'it asks for a cluster key, and this node has none',
    )
    queueMicrotask(() => connection.abort(new Error('no cluster key')))
  })
  return connection
}

/**
 * Accepts an inbound connection. Finds out which cluster key the peer uses, by trying each of `keys` on the first
 * encrypted bytes that the peer sends.
 */
async function acceptInbound(
  connection: MultiaddrConnection,
  keys: readonly Uint8Array[],
  listener: HandshakeListener,
  options?: AbortOptions,
): Promise<MultiaddrConnection> {
  const { nonces, stream } = await exchangeNonces(connection, options)
  const first = (await stream.read({ bytes: multistreamHeader.length, ...options })).subarray()
  const key = keys.find((each) =>
    multistreamHeader.equals(cipher(nonces.remote, each).update(first)),
  )
  if (!key) throw new Error('its cluster key is another one')
  listener.onKeyChosen(connection, key)
  const raw = stream.unwrap()
  raw.unshift(first)
  return new EncryptedConnection(raw, { ...nonces, key, onKeyAccepted: () => undefined })
}

async function exchangeNonces(connection: MultiaddrConnection, options?: AbortOptions) {
  // Start the nonce with 0xff 0x7f. A peer without a cluster key reads these bytes as an oversized length prefix, and
  // disconnects immediately.
  const local = Buffer.concat([Uint8Array.of(0xff, 0x7f), randomBytes(nonceBytes - 2)])
  const stream = byteStream(connection)
  const [remote] = await Promise.all([
    stream.read({ bytes: nonceBytes, ...options }),
    stream.write(local, options),
  ])
  return { nonces: { local, remote: remote.subarray() }, stream }
}

const cipher = (nonce: Uint8Array, key: Uint8Array): Xor => xsalsa20(nonce, key)

class EncryptedConnection extends AbstractMultiaddrConnection {
  readonly #rawConnection: MultiaddrConnection
  readonly #outboundCipher: Xor

  constructor(
    rawConnection: MultiaddrConnection,
    keys: {
      readonly local: Uint8Array
      readonly remote: Uint8Array
      readonly key: Uint8Array
      /** Called when the peer's first reply shows that it uses the same cluster key. */
      readonly onKeyAccepted: () => void
    },
  ) {
    super({
      remoteAddr: rawConnection.remoteAddr,
      direction: rawConnection.direction,
      log: rawConnection.log.newScope('cluster-key'),
    })
    this.#rawConnection = rawConnection
    this.#outboundCipher = cipher(keys.local, keys.key)
    const inbound = cipher(keys.remote, keys.key)
    let received = 0
    rawConnection.addEventListener('message', ({ data }) => {
      const decrypted = inbound.update(data instanceof Uint8Array ? data : data.subarray())
      // Confirm that the peer uses the same key, by checking that its first byte decrypts to the first byte of the
      // expected header. A wrong key passes only once in 256 times.
      if (received === 0 && decrypted[0] === multistreamHeader[0]) keys.onKeyAccepted()
      received += decrypted.length
      this.onData(decrypted)
    })
    rawConnection.addEventListener('drain', () => this.onMuxerDrain())
    rawConnection.addEventListener('close', ({ error, local }) => {
      if (!error) return this.onTransportClosed()
      if (local) this.abort(error)
      else this.onRemoteReset()
    })
  }

  override async sendClose(options?: AbortOptions): Promise<void> {
    await this.#rawConnection.close(options)
  }

  override sendData(data: { readonly byteLength: number; subarray(): Uint8Array }): SendResult {
    const canSendMore = this.#rawConnection.send(this.#outboundCipher.update(data.subarray()))
    return { sentBytes: data.byteLength, canSendMore }
  }

  override sendReset(error: Error): void {
    this.#rawConnection.abort(error)
  }

  override sendPause(): void {
    this.#rawConnection.pause()
  }

  override sendResume(): void {
    this.#rawConnection.resume()
  }
}
