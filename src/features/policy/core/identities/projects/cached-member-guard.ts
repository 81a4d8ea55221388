/**
 * Keeps cached lists of members from admitting a container that the cluster has shut out since.
 *
 * After a crash or a restore, the cache can be older than the kernel's rules, and an address may have passed to another
 * project meanwhile. Until a node's list is confirmed, it therefore admits only what the last run's rules admitted.
 * Where there are no such rules, as after a reboot, it admits nobody until a peer has had its say.
 */

import type { Base } from '../../../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../../../core/ip/address.ts'
import type { NodeId } from '../../../../../core/records/record.ts'
import type { EntrySender, RecordChange } from '../../../../../core/records/record-map.ts'
import type { AgentContext } from '../../../../../core/step/agent-context.ts'
import type { Millis } from '../../../../../core/step/rng.ts'
import type { Timer } from '../../../../../core/step/timer.ts'
import type { AddressGroup } from '../../allowed/address-groups.ts'
import { asksForProjects, memberListNames } from '../../fields.ts'
import { policyTable } from '../../table.ts'

/** A node that has not been reported as down after this long has a running agent, whose record has reached us. */
const provenAliveAfterMs = 10_000
const pollMs = 250

interface UnconfirmedNode {
  /** How a newer record of the node has arrived, if one has. */
  renewedBy: EntrySender['channel'] | undefined
  aliveSince: Millis | undefined
}

export class CachedMemberGuard {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #timer: Timer
  readonly #unconfirmed = new Map<NodeId, UnconfirmedNode>()
  #hasHeardPeer = false

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#timer = context.createTimer('cached-members', () => context.wake('host'))
  }

  handleRecordChange({ node, sender }: RecordChange): void {
    const { config } = this.#context
    const { cluster, lists } = this.#base
    if (node === config.self || !cluster.records.record(node))
      return void this.#unconfirmed.delete(node)
    // The records from the disk have no sender.
    if (sender === undefined && !lists.isInSync)
      return void this.#unconfirmed.set(node, { renewedBy: undefined, aliveSince: undefined })
    const state = this.#unconfirmed.get(node)
    if (state && state.renewedBy !== 'gossip') state.renewedBy = sender?.channel ?? 'anti-entropy'
  }

  admits(node: NodeId, group: AddressGroup, address: Address): boolean {
    if (!this.#unconfirmed.has(node)) return true
    const sets = this.#base.tablesAtStart?.get(policyTable.name)
    return sets?.get(`${group.name}_${address.family}`)?.has(address.text) ?? this.#hasHeardPeer
  }

  /** Returns the nodes for which `admits` may give other answers from now on. */
  update(): NodeId[] {
    const { lists, peers } = this.#base
    if (this.#unconfirmed.size === 0 || !lists.isInSync) return []
    if (peers.size === 0) {
      for (const state of this.#unconfirmed.values()) state.aliveSince = undefined
      return []
    }
    const all = [...this.#unconfirmed]
    const confirmed = all.filter(([node, state]) => this.#isConfirmed(node, state))
    for (const [node] of confirmed) this.#unconfirmed.delete(node)
    const changed = this.#hasHeardPeer ? confirmed : all
    this.#hasHeardPeer = true
    return changed.map(([node]) => node)
  }

  #isConfirmed(node: NodeId, state: UnconfirmedNode): boolean {
    const { cluster, lists, liveness, peers } = this.#base
    const { now } = this.#context
    const record = cluster.records.record(node)
    if (!record || liveness.stateOf(node) !== 'alive') {
      state.aliveSince = undefined
      return false
    }
    state.aliveSince ??= now
    if (now >= state.aliveSince + provenAliveAfterMs) return true
    this.#timer.dueIn(pollMs)
    // Anti-entropy may have brought the record from another cache, unless the node itself is there to correct it.
    const isCurrent =
      state.renewedBy === 'gossip' || (state.renewedBy !== undefined && peers.has(node))
    const name = memberListNames[asksForProjects(record) ? 'projects' : 'declared']
    return isCurrent && lists.hasDeliveredList(record, name)
  }
}
