/**
 * Monitors each hung remote agent through one idle TCP connection (a sentinel), instead of dialling it repeatedly. A
 * hung agent accepts no connections, so repeated dials would fill its listen backlog. Its kernel would then ignore
 * further dials, and the live host would look dead.
 */

import { connect, type Socket } from 'node:net'
import type { Multiaddr } from '@multiformats/multiaddr'
import { dialBackoff } from '../../core/step/backoff.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'

/**
 * The idle time before TCP keepalive starts. With Node.js's settings, a probe then goes out every second, and the
 * connection fails after ten go unanswered.
 */
const keepAliveMs = 1_000
/**
 * How long to keep an unused monitoring connection to a hung peer. Each liveness probe uses the connection, so this
 * must exceed the interval between probes.
 */
const uncheckedTimeoutMs = 3 * dialBackoff.maxMs

/**
 * A host that dies during a handshake seems hung too, but accepts no sentinel. Waiting longer for one would delay the
 * verdict. This allows for one lost SYN.
 */
const connectTimeoutMs = 1_200

export interface HungPeerMonitorDeps {
  readonly clock: Clock
  /** Returns the current handshake timeout. */
  readonly handshakeTimeoutMs: () => Millis
}

interface Sentinel {
  readonly socket: Socket
  cancelClose?: () => void
}

export class HungPeerMonitor {
  readonly #deps: HungPeerMonitorDeps
  readonly #sentinels = new Map<string, Sentinel>()
  #isStopped = false

  constructor(deps: HungPeerMonitorDeps) {
    this.#deps = deps
  }

  /**
   * Opens an idle TCP connection (a sentinel) to a hung agent, and half-closes it. The agent closes its own end as
   * soon as it resumes, which tells us that it has recovered.
   */
  openSentinel(address: Multiaddr): void {
    const key = `${address}`
    if (this.#isStopped || this.#sentinels.has(key)) return
    const [network, transport] = address.getComponents()
    const socket = connect({ host: network?.value, port: Number(transport?.value) })
    const sentinel: Sentinel = { socket }
    this.#sentinels.set(key, sentinel)
    socket.on('connect', () => socket.setKeepAlive(true, keepAliveMs).end())
    const { clock } = this.#deps
    // Read the sockets first, because a busy process may have the answer waiting.
    const cancelTimeout = clock.schedule(clock.now() + connectTimeoutMs, () =>
      setImmediate(() => socket.connecting && socket.destroy()),
    )
    socket.on('close', () => {
      cancelTimeout()
      sentinel.cancelClose?.()
      this.#sentinels.delete(key)
    })
    for (const event of ['data', 'error']) socket.on(event, () => socket.destroy())
    socket.unref()
    this.#scheduleClose(sentinel, uncheckedTimeoutMs)
  }

  /**
   * Checks whether the agent at `address` is still hung, by watching the idle connection that we keep to it. An agent
   * that resumes closes the connection. So the result is true if the connection stays open for a whole handshake
   * timeout. Returns undefined if we have no idle connection to `address`.
   */
  checkStillHung(address: Multiaddr): Promise<boolean> | undefined {
    const sentinel = this.#sentinels.get(`${address}`)
    if (!sentinel) return undefined
    const { socket } = sentinel
    const { clock, handshakeTimeoutMs } = this.#deps
    this.#scheduleClose(sentinel, handshakeTimeoutMs() + uncheckedTimeoutMs)
    return new Promise((resolve) => {
      const cancel = clock.schedule(clock.now() + handshakeTimeoutMs(), () => {
        socket.off('close', closed)
        resolve(!socket.connecting)
      })
      const closed = () => {
        cancel()
        resolve(false)
      }
      socket.once('close', closed)
    })
  }

  stop(): void {
    this.#isStopped = true
    for (const { socket } of this.#sentinels.values()) socket.destroy()
  }

  #scheduleClose(sentinel: Sentinel, forMs: Millis): void {
    const { clock } = this.#deps
    sentinel.cancelClose?.()
    sentinel.cancelClose = clock.schedule(clock.now() + forMs, () => sentinel.socket.destroy())
  }
}
