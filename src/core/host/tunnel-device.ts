/** Keeps the single interface that wraps packets for hosts behind routers, while it is needed and protected. */

import type { Context } from '../context.ts'
import type { Millis } from '../rng.ts'
import type { Host } from './networks.ts'
import type { Link } from './route.ts'

/** How long the device stays unused. After a start it takes a moment to know who needs it. */
const lingerMs = 5_000
const retryMsMin = 1_000
const retryMsMax = 60_000

export interface TunnelNeed {
  readonly isUsed: boolean
  /** Packets from strangers cannot come out of the tunnel. Undefined if a guard from an earlier run may exist. */
  readonly isGuarded: boolean | undefined
  /** The outer packets are IPv6, which needs more room. */
  readonly isOverIpv6: boolean
}

export class TunnelDevice {
  readonly #context: Context
  readonly #host: Host
  /** When the device may be removed if it is unused. 0 before the first check. */
  #freeAt: Millis = 0
  /** The configuration that was last applied. */
  #setUp = ''
  #isUsed = false
  #isWanted = false
  #underWay = false
  #hasFailed = false
  #retryMs = retryMsMin
  #retryAt: Millis = 0

  constructor(context: Context, host: Host) {
    this.#context = context
    this.#host = host
  }

  get link(): Link | undefined {
    const { tunnel } = this.#context.config
    return tunnel && this.#host.linkNamed(tunnel.device)
  }

  /** Nothing is in progress, or it has failed. */
  get isSettled(): boolean {
    return !this.#underWay && (this.#hasFailed || this.#isWanted || !this.link)
  }

  /** The device has been unused for a while. */
  get isFree(): boolean {
    return !this.#isUsed && this.#freeAt > 0 && this.#context.now >= this.#freeAt
  }

  get dueAt(): Millis {
    const times = [this.#retryAt, this.link && !this.#isUsed ? this.#freeAt : 0]
    return Math.min(...times.map((at) => (at > this.#context.now ? at : Number.POSITIVE_INFINITY)))
  }

  /** The MTU of the uplink may have changed. */
  recheck(): void {
    this.#setUp = ''
  }

  flush({ isUsed, isGuarded, isOverIpv6 }: TunnelNeed): void {
    const { now } = this.#context
    const { link } = this
    this.#isUsed = isUsed
    if (isUsed || !link || this.#freeAt === 0) this.#freeAt = now + lingerMs
    const isDoubtful = isUsed ? isGuarded === undefined : now < this.#freeAt
    if (isDoubtful && isGuarded !== false) return
    this.#isWanted = isUsed && isGuarded === true
    const setUp = this.#isWanted ? `over IPv${isOverIpv6 ? 6 : 4}` : ''
    const isRight = this.#isWanted ? link?.up === true && setUp === this.#setUp : !link
    if (isRight || this.#underWay || now < this.#retryAt) return
    this.#configure(setUp, isOverIpv6)
  }

  #configure(setUp: string, isOverIpv6: boolean): void {
    const { tunnel } = this.#context.config
    if (!tunnel) return
    this.#setUp = setUp
    this.#underWay = true
    const { device: name, port } = tunnel
    const isWanted = this.#isWanted
    this.#context.emit({ type: 'configure-tunnel', name, port, isWanted, isOverIpv6 })
  }

  configured(error: string): void {
    this.#underWay = false
    this.#hasFailed = error !== ''
    if (!error) {
      this.#retryMs = retryMsMin
      return this.#context.report('tunnel')
    }
    this.#setUp = ''
    this.#context.report('tunnel', { code: 'tunnel-failed', error })
    this.#retryAt = this.#context.now + this.#retryMs
    this.#retryMs = Math.min(this.#retryMs * 2, retryMsMax)
  }
}
