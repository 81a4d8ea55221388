/** Checks the invariants that every agent must keep, after each step of every test. */

import assert from 'node:assert/strict'
import { type Address, addressBitLength } from '../../../src/core/ip/address.ts'
import { gatewayOf } from '../../../src/core/ip/pool.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import type { Effect, OwnNodeState } from '../../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../../src/core/vocabulary/event.ts'

export class AgentInvariantChecker {
  readonly #self: NodeId
  #isInSync = false
  /**
   * True once a purge or leave was requested. Only those commands may remove routes before the agent has synchronised
   * with its peers.
   */
  #mayRemoveRoutes = false
  /** `#storedState` is this node's state on disk. `#stateBeingWritten` is the state that is being written, if any. */
  #storedState: OwnNodeState
  #stateBeingWritten: OwnNodeState | undefined
  readonly #pendingCommandIds = new Set<number>()

  constructor(self: NodeId, storedState: OwnNodeState) {
    this.#self = self
    this.#storedState = storedState
  }

  checkStep(event: AgentEvent, effects: readonly Effect[]): void {
    if (event.type === 'command') {
      this.#pendingCommandIds.add(event.id)
      const { type } = event.command
      if (type === 'purge' || type === 'leave') this.#mayRemoveRoutes = true
    }
    if (event.type === 'own-persisted') {
      assert.ok(this.#stateBeingWritten, 'an answer to nobody')
      if (event.error === undefined) this.#storedState = this.#stateBeingWritten
      this.#stateBeingWritten = undefined
    }
    for (const effect of effects) this.#checkEffect(effect)
    if (event.type === 'gossip-received') {
      const verdicts = effects.filter((e) => e.type === 'verdict' && e.id === event.id)
      assert.equal(verdicts.length, 1, 'gossip gets one verdict')
    }
  }

  #checkEffect(effect: Effect): void {
    switch (effect.type) {
      case 'note':
        if (effect.note.code === 'in-sync') this.#isInSync = true
        return
      case 'persist-own':
        assert.ok(!this.#stateBeingWritten, 'two writes of its own state at once')
        this.#stateBeingWritten = effect.own
        return
      case 'publish': {
        const { origin, version } = effect.entry.body
        const isStored = version.incarnation <= this.#storedState.incarnation
        assert.ok(origin !== this.#self || isStored, 'published before its incarnation was stored')
        return
      }
      case 'reconcile':
        if (effect.table || effect.resource !== 'bridge') return
        for (const { address, length } of effect.desired.addresses) {
          assert.ok(this.#hasStoredClaim(address, length), 'a gateway before its claim was stored')
        }
        return
      case 'apply-routes': {
        assert.ok(effect.changes.length > 0, 'nothing to apply')
        const removes = effect.changes.some(({ type }) => type === 'remove')
        const allowed = this.#isInSync || this.#mayRemoveRoutes
        assert.ok(!removes || allowed, 'a route was removed before in-sync')
        return
      }
      case 'reply':
        assert.ok(this.#pendingCommandIds.delete(effect.id), 'a reply to nobody, or the second one')
        return
    }
  }

  /**
   * Whether the node has saved a confirmed claim for the subnet of `gateway`, the bridge's address. Only a claim on
   * disk survives a crash.
   */
  #hasStoredClaim(gateway: Address, length: number): boolean {
    const body = this.#storedState.entry?.body
    const claims = body?.kind === 'record' ? body.claims : []
    // A /32 or /128 needs no current claim. It is the gateway of a former subnet, kept for the containers that remain
    // there.
    if (length === addressBitLength(gateway.family)) return true
    return claims.some(
      ({ prefix, state }) =>
        state === 'confirmed' &&
        prefix.length === length &&
        gatewayOf(prefix).text === gateway.text,
    )
  }
}
