/**
 * Keeps the kernel's network policy rules in sync with this host's containers.
 *
 * The rules have two inputs: each container's policy, from a `PolicySource`, and its bridge port, from
 * `BridgePortMatcher`. After a restart, the old rules remain in force until both inputs have loaded.
 */

import type { Base, FeatureStateMachine } from '../../../core/agent/feature-state-machine.ts'
import { nftTableResource } from '../../../core/host/firewall-resource.ts'
import type { Address } from '../../../core/ip/address.ts'
import {
  contains,
  containsAddress,
  outermostPrefixes,
  type Prefix,
} from '../../../core/ip/prefix.ts'
import type { ResourceReconcileResult } from '../../../core/kernel/resources.ts'
import { hasUnderlayChanged, recordUnlessTombstone } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import type { EnforcedPolicy } from '../../offers.ts'
import { allowedPorts } from './allowed/network-policy.ts'
import { asksForProjects, memberListNames } from './fields.ts'
import { AddressReuseGuard } from './placement/address-reuse-guard.ts'
import { BridgePortMatcher } from './placement/bridge-port-matcher.ts'
import {
  matchLeasesToNewBridgePorts,
  type ObservedBridgeAndPorts,
} from './placement/bridge-ports.ts'
import { ContainerProblemReporter } from './placement/container-problem-reporter.ts'
import type { PolicySource } from './policy-source.ts'
import type { PolicyView } from './policy-view.ts'
import { buildPolicyTable, declaredOnlySetName } from './rules/connection-rules.ts'
import { type GatewayAndNodeAddress, gatewaysOfOtherNodes } from './rules/gateways.ts'
import { postponeIsolation } from './rules/postponed-isolation.ts'
import type { LocalContainer } from './rules/rule-inputs.ts'
import { type DesiredPolicyTable, policyTable } from './table.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    policy:
      | { readonly type: 'links-read'; readonly links: ObservedBridgeAndPorts }
      | { readonly type: 'links-unreadable'; readonly error: string }
      /** `lack` names the missing kernel module, or is undefined if conntrack works. */
      | { readonly type: 'conntrack-checked'; readonly lack: string | undefined }
  }
}

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    policy: /** Rechecks whether waiting containers may start. A container waits until its policy rules are written. */
      | { readonly type: 'recheck-starts' }
      /**
       * Signals that the kernel's policy rules now cover these addresses, which containers have on non-starling
       * networks.
       */
      | { readonly type: 'other-addresses-covered'; readonly addresses: readonly Address[] }
  }
}

/** The minimum time between two nftables writes. Changes in between are batched into one transaction. */
const minWriteIntervalMs = 20

/**
 * The rules outlast the last container that needs them. Other hosts must first learn that its address is free, and it
 * may be about to start again.
 */
const idleAfterMs = 60_000

const hasSecondaryAddresses = memoized((containers: readonly LocalContainer[]) =>
  containers.some(({ otherNetworks }) => otherNetworks.addresses.length > 0),
)

/** Only br_netfilter shows the rules what a container sends straight to a neighbour that routes for it. */
const hasRouters = memoized((containers: readonly LocalContainer[]) =>
  containers.some(({ routes }) => routes?.length),
)

export class PolicyEnforcer implements FeatureStateMachine, PolicyView {
  readonly view: FeatureStateMachine['view']
  readonly source: PolicySource
  containersInKernel: readonly LocalContainer[] | undefined
  readonly #context: AgentContext
  readonly #base: Base
  readonly #portMatcher: BridgePortMatcher
  readonly #problems: ContainerProblemReporter
  readonly #reuseGuard: AddressReuseGuard
  readonly #containersByTable = new WeakMap<DesiredPolicyTable, readonly LocalContainer[]>()
  readonly #recheck: Timer
  isIdle: boolean
  /** Undefined while the rules are needed. */
  #idleAt: Millis | undefined
  #enforced: EnforcedPolicy | undefined
  #links: ObservedBridgeAndPorts | undefined
  #gateways = { all: [] as readonly GatewayAndNodeAddress[], isStale: true }
  #coveredOtherAddresses = new Set<string>()
  #readError: string | undefined
  /** True if we need to enable netfilter on the bridge. Set at start-up, and whenever netfilter is found to be off. */
  #needsBridgeNetfilter = true
  #writeFailure: PolicyView['obstacle']
  #conntrackModuleError: string | undefined
  /** False if `containers` must be computed again, even for the same leases. */
  #isEvaluated = false
  #haveLeasesChanged = false
  /** True once this process has tried to write the table, after which `tablesAtStart` is out of date. */
  #hasWritten = false
  #cachedTable:
    | { readonly value: DesiredPolicyTable; readonly inputs: readonly unknown[] }
    | undefined

  constructor(context: AgentContext, base: Base, source: PolicySource) {
    const unready = () =>
      source.isKnown || this.isIdle
        ? undefined
        : 'network policy cannot write its rules yet: starling status says why'
    this.view = {
      policy: this,
      isolate: source.setting,
      isIsolationIdle: () => this.isIdle,
      unready,
      enforcedPolicy: () => this.#enforced,
      admittedPorts: (connection) => {
        if (this.isIdle) return 'all'
        const server = this.containerAt(connection.server.text)
        source.updateGroups()
        return server ? allowedPorts(server.ingress, connection) : []
      },
    }
    this.#context = context
    this.#base = base
    this.source = source
    const recheck = context.createTimer('policy', () => this.#scheduleReevaluation())
    this.#recheck = recheck
    this.#reuseGuard = new AddressReuseGuard(context, base, {
      identityOf: (lease) => source.identityOf(lease),
      isIdle: () => this.isIdle,
    })
    this.#portMatcher = new BridgePortMatcher(this.#reuseGuard, recheck)
    this.#problems = new ContainerProblemReporter(context, this.#portMatcher, recheck)
    const resource = nftTableResource(context, policyTable, () => this.#desiredTable())
    base.kernel.maintainTable({
      ...resource,
      writeIntervalMsMin: minWriteIntervalMs,
      handleOutcome: (state: DesiredPolicyTable | undefined, outcome) => {
        this.#handleTableApplied(state, outcome)
        resource.handleOutcome?.(state, outcome)
      },
      problem: () => undefined,
    })
    const inKernel = base.tablesAtStart?.get(policyTable.name)
    base.staged.add({
      setting: 'isolate',
      value: source.setting,
      isInKernel: inKernel !== undefined && !inKernel.has(declaredOnlySetName),
      isShownBy: asksForProjects,
      isReadyHere: () => this.#isReadyToEnforce,
      isCompatibleWith: (record) =>
        asksForProjects(record) && base.lists.hasDeliveredList(record, memberListNames.projects),
      takeEffect: () => this.#scheduleReevaluation(),
    })
    this.isIdle = !inKernel && !source.needsRules
    base.ipam.watchContainers(() => {
      this.#haveLeasesChanged = true
    })
  }

  get containers(): readonly LocalContainer[] {
    return this.#portMatcher.containers
  }

  get needsPorts(): boolean {
    return !this.isIdle || this.#base.staged.isWaiting('isolate')
  }

  get obstacle(): PolicyView['obstacle'] {
    if (!this.needsPorts) return undefined
    if (this.#context.config.bridge === '') return { why: 'no-bridge', error: '' }
    if (this.#isBridgeTheUplink) return { why: 'lan-bridge', error: '' }
    if (this.#readError) return { why: 'unreadable', error: this.#readError }
    if (this.#links?.hasIpvs) return { why: 'ipvs', error: '' }
    const error = this.#conntrackModuleError
    return this.#writeFailure ?? (error ? { why: 'no-conntrack', error } : undefined)
  }

  get isPending(): boolean {
    if (this.source.isLoading) return true
    return (
      this.#links !== undefined && this.#mayEnforce && !this.containersInKernel && !this.obstacle
    )
  }

  /** The other hosts' addresses on their container bridges. The same array is returned until its contents change. */
  get gateways(): readonly GatewayAndNodeAddress[] {
    const { all, isStale } = this.#gateways
    const fresh = isStale ? gatewaysOfOtherNodes(this.#base, this.#context.config) : all
    this.#gateways = { all: isDeepEqual(all, fresh) ? all : fresh, isStale: false }
    return this.#gateways.all
  }

  containerAt(address: string): LocalContainer | undefined {
    return this.#portMatcher.containerAt(address)
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'links-read') this.#handleLinksRead(event.links)
    if (event.type === 'links-unreadable') this.#readError = event.error
    if (event.type === 'conntrack-checked') this.#conntrackModuleError = event.lack
    this.#reportObstacle()
    if (this.source.handle?.(event)) this.#scheduleReevaluation()
    this.#recheckStarts()
    this.#context.wake('host')
  }

  handleRecordChange(change: RecordChange): void {
    this.#gateways.isStale ||= hasUnderlayChanged(change)
    this.source.handleRecordChange(change)
    // A new Pod may not start until this node has published the Pod's address. Publishing changes this node's record,
    // so check whether any waiting Pod can start now.
    if (change.node === this.#context.config.self) this.#recheckStarts()
    this.#context.wake('host')
  }

  handleTopologyChange(): void {
    this.#gateways.isStale = true
    this.source.handleTopologyChange()
    this.#context.wake('host')
  }

  flush(): void {
    const isOutdated = this.source.isOutdated || (this.isIdle && this.source.needsRules)
    if (isOutdated || this.#haveLeasesChanged || !this.#isEvaluated) this.#evaluateContainers()
    else this.#updateIdleAt()
    this.#context.reportProblems('policy/source', ...this.source.problems())
  }

  #evaluateContainers(): void {
    const { ipam } = this.#base
    const portMatcher = this.#portMatcher
    if (this.#links && portMatcher.mayLackPorts(ipam.containers))
      for (const [{ attachment, address }, port] of matchLeasesToNewBridgePorts(
        ipam.view().leases(),
        this.#links,
      ))
        ipam.addLeaseDetails(attachment, address, { port })
    const wasAtRest = this.#isEvaluated && !this.needsPorts
    this.#isEvaluated = true
    this.#haveLeasesChanged = false
    this.source.update?.()
    this.#updateIdleAt()
    this.isIdle = this.#idleAt !== undefined && (this.isIdle || this.#context.now >= this.#idleAt)
    if (wasAtRest && !this.needsPorts) return
    if (this.needsPorts)
      portMatcher.update(ipam.containers, this.source.computePolicies(ipam.containers))
    else this.#forgetPorts()
    this.#reportObstacle()
    this.#problems.report({
      isKnown: this.source.isKnown,
      isEnforced: this.containersInKernel !== undefined,
    })
    this.#recheckStarts()
    this.#context.wake('host')
  }

  /** Unknown leases and lists may hide a need, so they keep the rules that exist. */
  #updateIdleAt(): void {
    const { ipam, lists } = this.#base
    const isInDoubt = !this.isIdle && (ipam.isUnreadable || !lists.isInSync)
    if (isInDoubt || this.source.needsRules) this.#idleAt = undefined
    else this.#idleAt ??= this.#context.now + idleAfterMs
    if (this.#idleAt !== undefined && !this.isIdle) this.#recheck.dueBy(this.#idleAt)
  }

  #forgetPorts(): void {
    this.#links = undefined
    this.#portMatcher.updatePorts([])
    this.#portMatcher.update([], [])
  }

  #scheduleReevaluation(): void {
    this.#isEvaluated = false
    this.#context.wake('leases')
  }

  #handleLinksRead(links: ObservedBridgeAndPorts): void {
    if (!this.needsPorts) return
    this.#readError = undefined
    this.#needsBridgeNetfilter ||= links.bridge === 'unfiltered' && links.hasNetfilter
    if (isDeepEqual(links, this.#links)) return
    this.#scheduleReevaluation()
    this.#links = links
    this.#portMatcher.updatePorts(links.ports)
  }

  #desiredTable(): DesiredPolicyTable | undefined | 'undecided' {
    const links = this.#links
    const source = this.source
    this.#reuseGuard.recordFirstSync()
    if (!this.#context.isMet('uplink')) return 'undecided'
    if (!this.#wantsTable) return undefined
    const usesNetfilter = source.setting !== 'declared' || hasRouters(this.containers)
    if (usesNetfilter && this.#needsBridgeNetfilter) this.#base.kernel.enableBridgeFiltering()
    this.#needsBridgeNetfilter &&= !usesNetfilter
    this.#base.kernel.surveyBridgeTraffic()
    // Wait for br_netfilter, so that running connections need not take the way through the host meanwhile.
    const isReady = links && !(usesNetfilter && links.bridge === 'unfiltered' && links.hasNetfilter)
    if (!isReady || !this.#mayEnforce) return 'undecided'
    source.updateGroups()
    const { containers } = this
    const { name: uplink } = this.#base.own.uplink
    const coversOtherNetworks = hasSecondaryAddresses(containers)
    const reachable = coversOtherNetworks && this.#base.kernel.reachableRevision
    // Take the subnets from this node's published record. The record is up to date, because a subnet is published
    // before containers can use it.
    const subnets =
      recordUnlessTombstone(this.#base.own.stateToStore.entry)?.claims.map(
        ({ prefix }) => prefix,
      ) ?? []
    const claimed = subnets.map(({ text }) => text).join()
    const gateways = this.#portMatcher.hasIpBlockRules ? this.gateways : undefined
    const { reservedPrefixes, interfaces } = this.#base.kernel
    const { bridge, pools } = this.#context.config
    const hostAddresses = (source.mode === 'projects' ? interfaces.routableAddresses() : [])
      .map(({ address }) => address)
      .filter((address) => pools.some(({ prefix }) => containsAddress(prefix, address)))
    const trustedPorts = this.#portMatcher.otherPorts.flatMap(({ name, isVeth }) =>
      isVeth ? [] : name,
    )
    const bridgeMac = links.bridge === 'filtered' && links.hasNetfilter ? undefined : links.mac
    const isDeclaredOnly = source.isolatesProjects === false
    const inputs = [
      bridgeMac,
      isDeclaredOnly,
      this.#base.kernel.subnets.map(({ text }) => text).join(),
      containers,
      source.groups.revision,
      uplink,
      reachable,
      claimed,
      gateways,
      coversOtherNetworks && reservedPrefixes,
      hostAddresses.map(({ text }) => text).join(),
      trustedPorts.join(),
      this.#hasWritten,
    ]
    if (this.#cachedTable?.inputs.every((each, at) => each === inputs[at]))
      return this.#cachedTable.value
    const contents = buildPolicyTable({
      bridge,
      uplink,
      subnets,
      containers,
      hostAddresses,
      groups: [...source.groups.all()],
      mode: source.mode,
      gateways: gateways ?? [],
      pools: pools.map(({ prefix }) => prefix),
      trustedPorts,
      isDeclaredOnly,
      detour: bridgeMac ? { bridgeMac, subnets: this.#base.kernel.subnets } : undefined,
      remoteSubnets: coversOtherNetworks ? this.#remoteSubnets() : [],
      serviceRanges: coversOtherNetworks ? reservedPrefixes : [],
    })
    const inKernel = this.#hasWritten ? undefined : this.#base.tablesAtStart?.get(policyTable.name)
    const firstStep = inKernel && postponeIsolation(contents, inKernel)
    const revision = (this.#cachedTable?.value.revision ?? 0) + 1
    const value = { revision, contents: firstStep ?? contents }
    this.#cachedTable = { value, inputs }
    if (!firstStep) this.#containersByTable.set(value, containers)
    return value
  }

  #remoteSubnets(): Prefix[] {
    const { pools } = this.#context.config
    const { reachablePrefixes } = this.#base.kernel
    return outermostPrefixes(
      reachablePrefixes.filter((each) => pools.some(({ prefix }) => contains(prefix, each))),
    )
  }

  #handleTableApplied(
    state: DesiredPolicyTable | undefined,
    { error, isProgramMissing }: ResourceReconcileResult,
  ): void {
    const before = this.containersInKernel
    this.#hasWritten = true
    if (state && !this.#containersByTable.has(state)) this.#context.wake('host')
    if (!state || error === undefined) this.#writeFailure = undefined
    else
      this.#writeFailure = isProgramMissing
        ? { why: 'no-nft', error: '' }
        : { why: 'nft-failed', error }
    this.containersInKernel =
      state && error === undefined ? this.#containersByTable.get(state) : undefined
    this.#enforced = this.containersInKernel && { containers: this.containersInKernel }
    if (this.containersInKernel && this.containersInKernel !== before)
      this.#handleRulesWritten(this.containersInKernel)
    // Re-evaluate the containers when our rules are installed or removed, because that changes which containers are
    // blocked.
    if (!this.containersInKernel !== !before) this.#scheduleReevaluation()
    this.#reportObstacle()
    this.#recheckStarts()
  }

  #handleRulesWritten(containers: readonly LocalContainer[]): void {
    const covered = containers.flatMap(({ otherNetworks }) => otherNetworks.addresses)
    const addresses = covered.filter(({ text }) => !this.#coveredOtherAddresses.has(text))
    this.#coveredOtherAddresses = new Set(covered.map(({ text }) => text))
    if (addresses.length > 0)
      this.#context.emitToFeatures({ type: 'other-addresses-covered', addresses })
    this.#context.note({ code: 'policy-written', containers: containers.length })
  }

  #recheckStarts(): void {
    this.#context.emitToFeatures({ type: 'recheck-starts' })
  }

  #reportObstacle(): void {
    const { obstacle } = this
    this.#context.reportProblems('policy', obstacle && { code: 'policy-unenforced', ...obstacle })
  }

  /**
   * Whether policy rules may be written. False while the stored leases are unreadable, because rules built without
   * leases would cut off all containers.
   */
  get #mayEnforce(): boolean {
    return this.#wantsTable && this.source.isKnown && !this.#base.ipam.isUnreadable
  }

  /**
   * True if this host is ready to enforce network policy. We first need every container's metadata from the container
   * runtime, because an unidentified container would be cut off.
   */
  get #isReadyToEnforce(): boolean {
    const isDescribed = this.containers.every(
      ({ identity, port }) => identity !== undefined || !port,
    )
    const isRead = this.#links !== undefined && this.#isEvaluated
    return isRead && isDescribed && !this.obstacle && !this.#base.ipam.isUnreadable
  }

  get #wantsTable(): boolean {
    const hasOwnBridge = this.#context.config.bridge !== '' && !this.#isBridgeTheUplink
    return !this.isIdle && hasOwnBridge && !this.#base.kernel.isPurged
  }

  get #isBridgeTheUplink(): boolean {
    return this.#base.own.uplink.name === this.#context.config.bridge
  }
}
