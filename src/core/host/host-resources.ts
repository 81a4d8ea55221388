/** Manages all kernel state other than routes: the bridge, tunnel devices, IP forwarding and firewall rules. */

import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NeighbourProxyConfig } from '../kernel/route.ts'
import { tunnelGuardTable } from '../kernel/tables/tunnel-guard.ts'
import type { PathCandidate } from '../paths/candidates.ts'
import type { PathToPeer } from '../paths/path-to-peer.ts'
import type { ProbeReadiness } from '../paths/probe.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import type { KernelCacheInvalidator } from '../routing/kernel-cache-invalidator.ts'
import type { Router, RouterDeps } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { AgentEvent } from '../vocabulary/event.ts'
import { BridgeResource } from './bridge-resource.ts'
import { nftTableResource } from './firewall-resource.ts'
import { FirewallSurvey } from './firewall-survey.ts'
import { createForwardRulesResource } from './forward-rules.ts'
import { IpForwardingResource } from './ip-forwarding-resource.ts'
import { createKillSwitchResource } from './kill-switch.ts'
import { createMasqueradeResource } from './masquerade.ts'
import { PathActivityMonitor } from './path-activity-monitor.ts'
import { checkPathCanBeProbed } from './probe-readiness.ts'
import { Reconciler } from './reconciler.ts'
import { RuleLag } from './rule-lag.ts'
import { createTunnelResource } from './tunnel-device.ts'
import { createTunnelGuardResource } from './tunnel-guard.ts'
import { createWireguardResource } from './wireguard-device.ts'

export interface HostResourcesDeps extends RouterDeps {
  readonly own: OwnRecord
  readonly store: OwnStateStore
  readonly claimant: SubnetClaimant
  readonly router: Router
  readonly cacheInvalidator: KernelCacheInvalidator
  /** Schedules an update of every component that depends on kernel state. */
  wake(): void
  requestDump(): void
}

export class HostResources {
  readonly survey: FirewallSurvey
  readonly activity: PathActivityMonitor
  readonly bridge: BridgeResource
  readonly reconciler: Reconciler
  readonly #context: AgentContext
  readonly #deps: HostResourcesDeps
  readonly #forwarding: IpForwardingResource
  readonly #lags: RuleLag[] = []
  #activeSubnets: readonly Prefix[] = []
  /** Subnets that this node no longer holds, but in which its containers still have addresses. */
  #lostSubnetsInUse: readonly Prefix[] = []
  /** True until this node has left the cluster and has no containers left. */
  #mayHaveContainers = true

  constructor(context: AgentContext, deps: HostResourcesDeps) {
    const { router } = deps
    const recheck = context.createTimer('resources', deps.wake)
    this.#context = context
    this.#deps = deps
    this.bridge = new BridgeResource(context, {
      ...deps,
      recheck,
      isAwaitingFirewall: () => this.withholdsAddresses,
    })
    this.#forwarding = new IpForwardingResource(context)
    const { records } = deps.cluster
    this.survey = new FirewallSurvey(context, {
      router,
      recheck,
      records,
      own: deps.own,
      subnets: () => this.subnets,
      hasTable: (table) => this.reconciler.observed(table) !== undefined,
    })
    const shared = {
      ...deps,
      recheck,
      survey: this.survey,
      records,
      subnets: () => this.subnets,
      activeSubnets: () => this.#activeSubnets,
      extraPrefixes: () => deps.own.extraPrefixes,
      mayHaveContainers: () => this.#mayHaveContainers,
    }
    this.activity = new PathActivityMonitor(context, shared)
    const lag = () => {
      const one = new RuleLag(router)
      this.#lags.push(one)
      return one
    }
    // By default, have the reconciler delete each feature's nftables table, so that disabled features leave nothing
    // behind. An enabled feature overrides this default by calling `maintainTable`.
    const featureTables = (context.config.featureTables ?? [])
      .filter(({ hasOwner }) => !hasOwner)
      .map((table) => [table.name, nftTableResource(context, table, () => undefined)])
    this.reconciler = new Reconciler(context, recheck, {
      bridge: this.bridge,
      forwarding: this.#forwarding,
      masquerade: createMasqueradeResource(context, shared, lag()),
      opening: createForwardRulesResource(
        context,
        { ...shared, forwarding: this.#forwarding },
        lag(),
      ),
      guard: createTunnelGuardResource(context, shared, lag(), () =>
        this.reconciler.hasUndecidedTenant(tunnelGuardTable),
      ),
      tunnel: createTunnelResource(context, shared),
      killSwitch: createKillSwitchResource(context, shared, lag()),
      wireguard: createWireguardResource(context, shared),
      activity: this.activity.resource,
      ...Object.fromEntries(featureTables),
      survey: this.survey,
    })
  }

  /** The subnets from which this host assigns addresses to new containers. */
  get activeSubnets(): readonly Prefix[] {
    return this.#activeSubnets
  }

  /** All subnets in which this host's containers have addresses, including subnets that now belong to other nodes. */
  get subnets(): Prefix[] {
    return [...this.#activeSubnets, ...this.#lostSubnetsInUse]
  }

  /**
   * True while containers must not get addresses, because their firewall rules are not written yet. Always false after
   * the node has left the cluster, so that the cleanup is not blocked.
   */
  get withholdsAddresses(): boolean {
    return this.#context.phase !== 'left' && this.reconciler.withholdsAddresses
  }

  /** True if the bridge is in its desired state. After the node has left the cluster, that means removed. */
  get isBridgeSettled(): boolean {
    return this.reconciler.isInDesiredState('bridge')
  }

  get areRulesBehindRoutes(): boolean {
    return this.#lags.some(({ isBehind }) => isBehind)
  }

  get hasWireguardDevice(): boolean {
    return this.reconciler.observed('wireguard') !== undefined
  }

  /**
   * Sets the subnets for which the bridge is the containers' gateway. `searched` lists the subnets that are being
   * scanned for unknown containers.
   */
  setActiveSubnets({
    subnets,
    searched: subnetsBeingScanned,
  }: Record<'subnets' | 'searched', readonly Prefix[]>): void {
    if (
      isDeepEqual(subnets, this.#activeSubnets) &&
      isDeepEqual(subnetsBeingScanned, this.bridge.subnetsBeingScanned)
    )
      return
    this.#activeSubnets = subnets
    this.#deps.router.checks.handleOwnPrefixesChange()
    this.bridge.subnetsBeingScanned = subnetsBeingScanned
    this.bridge.setGatewaySubnets({ subnets, kept: this.#lostSubnetsInUse })
    this.#deps.wake()
  }

  /**
   * Keeps the bridge working as a gateway for containers in this node's former subnets. `proxyConfig` configures proxy
   * ARP and proxy NDP on the bridge.
   */
  keepGatewaysFor(subnets: readonly Prefix[], proxyConfig: NeighbourProxyConfig): void {
    this.#lostSubnetsInUse = subnets
    this.bridge.setGatewaySubnets({ subnets: this.#activeSubnets, kept: subnets })
    this.bridge.setNeighbourProxy(proxyConfig)
    this.#deps.wake()
  }

  leave(remainingLeases: number): void {
    this.#mayHaveContainers = remainingLeases > 0
  }

  readinessToProbe(path: PathToPeer, candidate: PathCandidate): ProbeReadiness {
    return checkPathCanBeProbed(path, candidate, this.#deps.router, this.reconciler)
  }

  checkForwarding(): void {
    const { claimant, own, cacheInvalidator, router } = this.#deps
    const hasPrefixes = claimant.confirmedClaims.length > 0 || own.extraPrefixes.length > 0
    if (this.withholdsAddresses || !hasPrefixes) return
    cacheInvalidator.markFresh('forwarding')
    this.#forwarding.links = router.forwardingInterfaces
    this.reconciler.markDirty('forwarding')
  }

  handleKernelDump(): void {
    this.bridge.handleKernelDump()
    this.reconciler.handleKernelDump()
  }

  handleReconcileResult({ resource, outcome }: Extract<AgentEvent, { type: 'reconciled' }>): void {
    const wasWithholding = this.withholdsAddresses
    if (outcome.wasRemoved) this.bridge.setFirewallFiltering('off')
    if (this.reconciler.handleResult(resource, outcome)) this.#deps.requestDump()
    const isReleased = wasWithholding && !this.withholdsAddresses
    if (resource === 'bridge' || isReleased) this.checkForwarding()
    if (isReleased) this.#context.wake('subnets')
  }
}
