/**
 * Keeps one TCP connection waiting at each agent that hangs. Its kernel keeps every dial until the agent accepts it,
 * and ignores further ones once the backlog is full, so repeated probes would make a living host look dead.
 */

import { connect, type Socket } from 'node:net'
import type { Multiaddr } from '@multiformats/multiaddr'
import { dialBackoff } from '../../core/step/backoff.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'

/** Node then asks the other kernel every second, and gives up after ten misses. */
const keepAliveMs = 1_000
/** Longer than the pause between two probes. */
const unusedMs = 3 * dialBackoff.maxMs

export interface SentinelHost {
  readonly clock: Clock
  /** The present time limit of a handshake. */
  readonly limitMs: () => Millis
}

interface Sentinel {
  readonly socket: Socket
  cancelEnd?: () => void
}

export class Sentinels {
  readonly #host: SentinelHost
  readonly #all = new Map<string, Sentinel>()
  #isStopped = false

  constructor(host: SentinelHost) {
    this.#host = host
  }

  /** The connection is closed for writing at once, so an agent that runs ends it as soon as it accepts it. */
  post(address: Multiaddr): void {
    const key = `${address}`
    if (this.#isStopped || this.#all.has(key)) return
    const [network, transport] = address.getComponents()
    const socket = connect({ host: network?.value, port: Number(transport?.value) })
    const sentinel: Sentinel = { socket }
    this.#all.set(key, sentinel)
    socket.on('connect', () => socket.setKeepAlive(true, keepAliveMs).end())
    socket.on('close', () => {
      sentinel.cancelEnd?.()
      this.#all.delete(key)
    })
    for (const event of ['data', 'error']) socket.on(event, () => socket.destroy())
    socket.unref()
    this.#keep(sentinel, unusedMs)
  }

  /** Takes the place of a dial: resolves with true if the sentinel outlasts its time limit. Undefined if there is none. */
  stands(address: Multiaddr): Promise<boolean> | undefined {
    const sentinel = this.#all.get(`${address}`)
    if (!sentinel) return undefined
    const { socket } = sentinel
    const { clock, limitMs } = this.#host
    this.#keep(sentinel, limitMs() + unusedMs)
    return new Promise((resolve) => {
      const cancel = clock.schedule(clock.now() + limitMs(), () => {
        socket.off('close', closed)
        resolve(!socket.connecting)
        if (socket.connecting) socket.destroy()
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
    for (const { socket } of this.#all.values()) socket.destroy()
  }

  #keep(sentinel: Sentinel, forMs: Millis): void {
    const { clock } = this.#host
    sentinel.cancelEnd?.()
    sentinel.cancelEnd = clock.schedule(clock.now() + forMs, () => sentinel.socket.destroy())
  }
}
