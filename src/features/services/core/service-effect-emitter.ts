/**
 * Emits the effects (requests for I/O) that services need. Each effect supersedes the previous one of the same type.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Family } from '../../../core/ip/address.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type {
  InputForLanAddressElection,
  LanAddressPlanner,
  LanReachabilityCheck,
} from './lan/lan-address-planner.ts'
import {
  createTcpReadinessCheck,
  type LocalServiceContainer,
  type TcpReadinessCheck,
} from './local-service-containers.ts'
import type { ServiceRuleset } from './ruleset.ts'
import type { ConntrackFlow } from './stale-flows.ts'

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    services: ServiceEffect
  }
}

type ServiceEffect =
  /** Sets the TCP readiness checks to run. The event `ports-checked` follows whenever a result changes. */
  | { readonly type: 'check-ports'; readonly checks: readonly TcpReadinessCheck[] }
  /**
   * Enables hairpin mode on the bridge ports of the containers with these MAC addresses. The result arrives in the
   * event `bridge-read`.
   */
  | { readonly type: 'configure-bridge-ports'; readonly macs: readonly string[] }
  /**
   * Sets the services' LAN addresses (virtual IPs) to run elections for. An election decides which host holds the
   * address. Results arrive in the events `lan-read` and `lan-elected`.
   */
  | { readonly type: 'run-elections'; readonly contests: readonly InputForLanAddressElection[] }
  /** Checks that containers can reply to LAN clients. Results arrive in the event `lan-answers-checked`. */
  | { readonly type: 'check-lan-answers'; readonly checks: readonly LanReachabilityCheck[] }
  | ({ readonly type: 'remove-stale-flows' } & ConntrackCleanupRequest)

export interface ConntrackCleanupRequest {
  /**
   * A counter that increases when the service NAT rules start to cover new addresses. Flows that began earlier bypass
   * those rules, so their conntrack entries must be removed.
   */
  readonly coverage: number
  /**
   * Whether a conntrack entry must be deleted. Uses the current backends rather than a snapshot, because backends may
   * be added while conntrack is being scanned.
   */
  isStale(family: Family, flow: ConntrackFlow): boolean
}

export class ServiceEffectEmitter {
  readonly #context: AgentContext
  readonly #kernel: Base['kernel']
  readonly #ruleset: ServiceRuleset
  readonly #lan: LanAddressPlanner
  readonly #lastEmitted = new Map<ServiceEffect['type'], ServiceEffect>()

  constructor(
    context: AgentContext,
    kernel: Base['kernel'],
    ruleset: ServiceRuleset,
    lan: LanAddressPlanner,
  ) {
    this.#context = context
    this.#kernel = kernel
    this.#ruleset = ruleset
    this.#lan = lan
  }

  emitContainerEffects(containers: readonly LocalServiceContainer[]): void {
    const { isPending, installed } = this.#ruleset
    // Run no TCP readiness checks while the nftables rules are pending. Applications would see each check as a
    // connection, until our rule is in place to drop the final ACK of the check's handshake.
    const checks = (isPending ? [] : containers)
      .filter(({ labels }) => labels.checkPort > 0)
      .flatMap(({ leases, labels }) =>
        leases.map((lease) => createTcpReadinessCheck(lease, labels.checkPort)),
      )
    const macs = containers.map(({ leases }) => leases[0]?.mac ?? '')
    this.#kernel.surveyCheckedPorts(
      containers.map(({ labels }) => labels.checkPort).filter((port) => port > 0),
    )
    this.#emitIfChanged({ type: 'check-ports', checks })
    this.#emitIfChanged({ type: 'configure-bridge-ports', macs })
    this.#emitIfChanged({
      type: 'check-lan-answers',
      checks: installed ? this.#lan.reachabilityChecks : [],
    })
  }

  runElections(): void {
    const { isUnavailable, installed } = this.#ruleset
    const contests = this.#lan.electionInputs(isUnavailable ? undefined : (installed?.lan ?? []))
    this.#emitIfChanged({ type: 'run-elections', contests })
  }

  removeStaleFlows(): void {
    const { installed } = this.#ruleset
    if (!installed) return
    this.#context.emitToFeatures({
      type: 'remove-stale-flows',
      coverage: installed.coverageRevision,
      isStale: (family, flow) => this.#ruleset.isFlowStale(family, flow),
    })
  }

  #emitIfChanged(effect: ServiceEffect): void {
    if (isDeepEqual(effect, this.#lastEmitted.get(effect.type))) return
    this.#lastEmitted.set(effect.type, effect)
    this.#context.emitToFeatures(effect)
  }
}
