/**
 * When this node leaves the cluster, resends its tombstone until a peer acknowledges it. Gossip alone could lose the
 * tombstone, and the node would no longer be there to send it again.
 */

import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { SignedEntry } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'

const recipientsMax = 8
/**
 * The retry schedule for sending the tombstone that announces this node's departure. All attempts fit well within the
 * timeout of the `leave` command.
 */
const retrySchedule = { intervalMs: 500, attemptsMax: 4 }

export class LeaveAnnouncer {
  readonly #context: AgentContext
  readonly #peers: ConnectedPeers
  readonly #timer: Timer
  #tombstone: SignedEntry | undefined
  #attempts = 0
  /** True once a peer has acknowledged that this node is leaving, by sending this node's tombstone back. */
  isAcknowledged = false

  constructor(context: AgentContext, peers: ConnectedPeers) {
    this.#context = context
    this.#peers = peers
    this.#timer = context.createTimer('farewell', () => this.#sendTombstone())
  }

  get isAwaitingAck(): boolean {
    return this.#tombstone !== undefined
  }

  begin(tombstone: SignedEntry): void {
    this.#tombstone = tombstone
    this.#sendTombstone()
  }

  /**
   * Sends this node's tombstone, and asks the peers to send it back as an acknowledgement. `last` must be false in the
   * message: a joining peer would take `last: true` as the end of its initial synchronization.
   */
  #sendTombstone(): void {
    const { self, timing } = this.#context.config
    const entry = this.#tombstone
    if (!entry || this.#peers.size === 0 || this.#attempts === retrySchedule.attemptsMax)
      return this.#end()
    this.#attempts += 1
    const carried = [{ entry, remainMs: timing.tombstoneMs }]
    for (const peer of this.#peers.ids().slice(0, recipientsMax))
      this.#context.send(peer, { type: 'delta', carried, want: [self], last: false })
    this.#timer.dueIn(retrySchedule.intervalMs)
  }

  /**
   * Checks whether an entry about this node, received from a peer, is our own tombstone sent back as an
   * acknowledgement.
   */
  checkForAck({ hash }: SignedEntry): void {
    if (hash !== this.#tombstone?.hash) return
    this.isAcknowledged = true
    this.#end()
  }

  #end(): void {
    this.#tombstone = undefined
    this.#context.wake('host')
  }
}
