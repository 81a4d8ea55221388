/**
 * Resends a leaving node's tombstone until a peer confirms it. If gossip lost the tombstone, the node could not resend
 * it after leaving.
 */

import type { Peers } from '../records/peers.ts'
import type { Entry } from '../records/record.ts'
import type { Context } from '../step/context.ts'
import type { Timer } from '../step/timer.ts'

const recipientsMax = 8
/** The retry schedule, which fits well within the timeout of `leave`. */
const repeats = { everyMs: 500, timesMax: 4 }

export class LeaveAnnouncer {
  readonly #context: Context
  readonly #peers: Peers
  readonly #timer: Timer
  #tombstone: Entry | undefined
  #times = 0
  /** True once a peer has sent the tombstone back. */
  isConfirmed = false

  constructor(context: Context, peers: Peers) {
    this.#context = context
    this.#peers = peers
    this.#timer = context.timer('farewell', () => this.#send())
  }

  get isUnanswered(): boolean {
    return this.#tombstone !== undefined
  }

  begin(tombstone: Entry): void {
    this.#tombstone = tombstone
    this.#send()
  }

  /**
   * Sends the tombstone, and asks the peers to send it back as an acknowledgement. The message sets `last` to false,
   * because a joining peer would otherwise believe that its initial synchronization is complete.
   */
  #send(): void {
    const { self, timing } = this.#context.config
    const entry = this.#tombstone
    if (!entry || this.#peers.size === 0 || this.#times === repeats.timesMax) return this.#end()
    this.#times += 1
    const carried = [{ entry, remainMs: timing.tombstoneMs }]
    for (const peer of this.#peers.ids().slice(0, recipientsMax))
      this.#context.send(peer, { type: 'delta', carried, want: [self], last: false })
    this.#timer.dueIn(repeats.everyMs)
  }

  /** Called for each entry about this node that a peer sends. */
  handle({ hash }: Entry): void {
    if (hash !== this.#tombstone?.hash) return
    this.isConfirmed = true
    this.#end()
  }

  #end(): void {
    this.#tombstone = undefined
    this.#context.wake('host')
  }
}
