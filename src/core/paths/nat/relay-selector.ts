/**
 * Chooses the relays that this host accepts for encrypted traffic. A host needs relays if it is behind NAT, or shares
 * no address family with some other host.
 *
 * - Relays are working public nodes that offer to relay.
 * - Low node ids are preferred, so that all hosts' lists overlap.
 * - The list includes a dual-stack relay, if there is one.
 * - Existing entries keep their order, and stay while they forward traffic, even if their agent is down.
 *
 * Each host publishes its list, so both ends of a path can pick the same relay.
 */

import { isAgentOrHostDown } from '../../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../../liveness/liveness-tracker.ts'
import type { OwnRecord } from '../../records/own-record.ts'
import { type NodeId, recordLimits } from '../../records/record.ts'
import type { RecordMap } from '../../records/record-map.ts'
import type { AgentContext } from '../../step/agent-context.ts'
import { isDeepEqual } from '../../step/equal.ts'
import type { Timer } from '../../step/timer.ts'
import { ipFamiliesOf } from '../candidates.ts'
import type { PathTable } from '../path-table.ts'
import type { PathToPeer } from '../path-to-peer.ts'

export interface RelaySelectorDeps {
  readonly own: OwnRecord
  readonly paths: PathTable
  readonly records: RecordMap
  readonly liveness: LivenessTracker
  /** Called when this host has changed its list of the relay nodes that it is willing to use. */
  onRelaysChanged(): void
}

/**
 * How long to wait after a change before choosing relays again. Choosing reads all records, so a burst of changes
 * should trigger it only once.
 */
const reselectDelayMs = 100

export class RelaySelector {
  readonly #context: AgentContext
  readonly #deps: RelaySelectorDeps
  readonly #timer: Timer

  constructor(context: AgentContext, deps: RelaySelectorDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('relays', () => this.updateSelection())
  }

  scheduleSelection(): void {
    if (
      this.#context.config.encryption &&
      (this.#isNeeded || this.#deps.own.wireguard.relays.length > 0)
    )
      this.#timer.dueIn(reselectDelayMs)
  }

  updateSelection(): void {
    const { own, records, onRelaysChanged } = this.#deps
    if (!this.#context.config.encryption || !this.#context.isReady) return
    const relays = this.#isNeeded ? this.#choose(own.wireguard.relays) : []
    if (isDeepEqual(relays, own.wireguard.relays)) return
    own.wireguard = { ...own.wireguard, relays }
    this.#context.note({
      code: 'relays-changed',
      names: relays.map((node) => records.nameOf(node)),
    })
    onRelaysChanged()
  }

  get #isNeeded(): boolean {
    const { own, paths } = this.#deps
    return !!own.nat || paths.crossFamilyPaths.size > 0
  }

  /**
   * Chooses the relays with the lowest node ids, so that all hosts have relays in common. New relays go after those
   * already chosen, so that existing traffic stays on its relay.
   */
  #choose(before: readonly NodeId[]): NodeId[] {
    const { records, paths, liveness } = this.#deps
    const offered = records.members.filter((node) => {
      const { wireguard, nat } = records.record(node) ?? {}
      return wireguard?.isRelay && !nat && paths.toNode(node).some(isUnrelayed)
    })
    const working = offered.filter((node) => {
      if (paths.toNode(node).every(({ isSilent }) => isSilent)) return false
      return (
        !isAgentOrHostDown(liveness.stateOf(node)) ||
        (before.includes(node) && this.#forwardsWithoutAgent(node))
      )
    })
    // If no relay is known to work, choose among all nodes that offer to relay.
    const eligible = working.length > 0 ? working : offered
    // If any relay has both IPv4 and IPv6, make sure to choose one. An IPv4-only host needs it to reach IPv6-only
    // hosts, and vice versa.
    const dualStackRelay = eligible.find((node) => {
      const record = records.record(node)
      return record && ipFamiliesOf(record).size > 1
    })
    const others = eligible.filter((node) => node !== dualStackRelay)
    const taken = [...(dualStackRelay ? [dualStackRelay] : []), ...others].slice(
      0,
      recordLimits.relays,
    )
    const best = eligible.filter((node) => taken.includes(node))
    return [...new Set([...before.filter((node) => best.includes(node)), ...best])]
  }

  #forwardsWithoutAgent(relay: NodeId): boolean {
    const { records, paths } = this.#deps
    const hasFailed = [...paths.encrypted].some(
      ({ current, isSilent }) => isSilent && current?.kind === 'relay' && current.relay === relay,
    )
    return !hasFailed && !records.record(relay)?.wireguard?.isUserspace
  }
}

/** True if the remote host is reached without a relay. Also true if we have not yet chosen how to reach the host. */
const isUnrelayed = ({ encryptionRefusal, noTunnelReason, current }: PathToPeer): boolean =>
  !encryptionRefusal && !noTunnelReason && current?.kind !== 'relay'
