/**
 * Keeps the containers' Linux bridge configured. The bridge gets one address in each of this node's confirmed subnets,
 * which containers use as their gateway.
 */

import { addressBitLength } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type {
  DesiredBridgeState,
  ResourceFailure,
  ResourceReconcileResult,
} from '../kernel/resources.ts'
import {
  disabledNeighbourProxyConfig,
  type IpAddressOnInterface,
  type KernelChange,
  type NeighbourProxyConfig,
} from '../kernel/route.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import { recordUnlessTombstone } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { KernelResource } from './reconciler.ts'

/**
 * Delay before reattaching an interface that another program removed from the bridge, in case that program is moving it
 * to a different bridge.
 */
const reattachDelayMs = 1_000
/**
 * The most gateway addresses that the agent remembers for later cleanup. Without a limit, addresses of deleted bridges
 * would pile up.
 */
const gatewaysMax = 16

interface BridgeResourceDeps {
  readonly store: OwnStateStore
  readonly host: HostInterfaces
  readonly recheck: Timer
  /** True while the bridge must not get a gateway address, because required firewall rules are not in place yet. */
  isAwaitingFirewall(): boolean
}

export class BridgeResource implements KernelResource<DesiredBridgeState> {
  readonly backoff = { minMs: 250, maxMs: 10_000 }
  /**
   * The gateway addresses that the agent has added to interfaces, in this run or an earlier one. It never removes any
   * other address.
   */
  addedGateways: readonly IpAddressOnInterface[]
  /**
   * The subnets that are being scanned for containers that have no lease. The scan needs the bridge to have a gateway
   * address in each subnet.
   */
  subnetsBeingScanned: readonly Prefix[] = []
  readonly #context: AgentContext
  readonly #deps: BridgeResourceDeps
  #wantedGateways: readonly IpAddressOnInterface[] = []
  #proxyConfig = disabledNeighbourProxyConfig
  /** The proxy ARP and NDP state last applied to the bridge. Undefined if unknown. */
  #appliedProxyConfig: NeighbourProxyConfig | undefined
  /**
   * Whether bridged packets should traverse the firewall. Kernel dumps do not show this setting, so `isPending` tracks
   * whether it has yet to be written.
   */
  #firewallFiltering: { readonly isFiltered: boolean; isPending: boolean } | undefined
  /**
   * The ifindex of the bridge when the agent last configured it. If the index changes, the bridge was recreated and
   * must be configured again.
   */
  #configuredIfindex = 0
  /** Ports that another program removed from the bridge, by interface index. */
  readonly #detachedPorts = new Map<number, { readonly name: string; readonly dueAt: Millis }>()

  constructor(context: AgentContext, deps: BridgeResourceDeps) {
    const { gateways: addedGateways, entry } = deps.store.stored
    const { kept = [], awarded = [] } = recordUnlessTombstone(entry) ?? {}
    this.#context = context
    this.#deps = deps
    this.addedGateways = addedGateways
    this.#appliedProxyConfig =
      kept.length + awarded.length > 0 ? undefined : disabledNeighbourProxyConfig
  }

  /**
   * Gives the bridge a gateway address for each of `subnets`, and for each former subnet that local containers still
   * use (`kept`). A former subnet's gateway is a /32 or /128, so that the kernel does not route the whole subnet to
   * the bridge.
   */
  setGatewaySubnets({ subnets, kept }: Record<'subnets' | 'kept', readonly Prefix[]>): void {
    const { bridge: link } = this.#context.config
    if (!link) return
    const served = new Set(subnets.map((subnet) => gatewayOf(subnet).text))
    const single = kept.map(gatewayOf).filter(({ text }) => !served.has(text))
    this.#wantedGateways = [
      ...subnets.map((subnet) => this.#gatewayOf(subnet)),
      ...single.map((address) => ({ link, address, length: addressBitLength(address.family) })),
    ]
    const added = this.#wantedGateways.filter(
      (gateway) => !includesGateway(this.addedGateways, gateway),
    )
    if (added.length > 0) this.#storeGateways([...this.addedGateways, ...added].slice(-gatewaysMax))
  }

  setNeighbourProxy(proxyConfig: NeighbourProxyConfig): void {
    if (this.#context.config.bridge) this.#proxyConfig = proxyConfig
  }

  setFirewallFiltering(state: 'on' | 'off'): void {
    if (this.#context.config.bridge)
      this.#firewallFiltering = { isFiltered: state === 'on', isPending: true }
  }

  handleKernelChange(change: KernelChange): void {
    if (change.type === 'link-removed') this.#detachedPorts.delete(change.ifindex)
    if (change.type !== 'port-left') return
    this.#detachedPorts.set(change.ifindex, {
      name: change.name,
      dueAt: this.#context.now + reattachDelayMs,
    })
  }

  /**
   * Called after each full read of the kernel's state. Forces a rewrite of the proxy NDP entries, because the kernel
   * sends no notification when they are removed.
   */
  handleKernelDump(): void {
    if (this.#proxyConfig.neighbours.length > 0) this.#appliedProxyConfig = undefined
  }

  desired(): DesiredBridgeState | 'undecided' {
    if (this.#deps.isAwaitingFirewall()) return 'undecided'
    if (
      !this.subnetsBeingScanned.every((subnet) =>
        includesGateway(this.#wantedGateways, this.#gatewayOf(subnet)),
      )
    )
      return 'undecided'
    const { now, config } = this.#context
    for (const { dueAt } of this.#detachedPorts.values()) {
      if (dueAt > now) this.#deps.recheck.dueBy(dueAt)
    }
    return {
      name: config.bridge,
      addresses: this.#wantedGateways.map(({ address, length }) => ({ address, length })),
      former: this.addedGateways.filter((held) => !includesGateway(this.#wantedGateways, held)),
      answers: { ...this.#proxyConfig, afresh: this.#appliedProxyConfig === undefined },
      strays: [...this.#detachedPorts.keys()],
      ...(this.#firewallFiltering && { isFiltered: this.#firewallFiltering.isFiltered }),
    }
  }

  isInKernel({
    name,
    addresses,
    former,
    answers: { arp, neighbours },
  }: DesiredBridgeState): boolean {
    const link = this.#deps.host.linkNamed(name)
    if (addresses.length > 0 && (!link?.up || link.ifindex !== this.#configuredIfindex))
      return false
    if (link && this.#firewallFiltering?.isPending) return false
    if (name && !isDeepEqual({ arp, neighbours }, this.#appliedProxyConfig)) return false
    if ([...this.#detachedPorts.values()].some(({ dueAt }) => dueAt <= this.#context.now))
      return false
    const wanted = addresses.map((each) => ({ ...each, link: name }))
    let found = 0
    for (const { ifindex, address, length, owned } of this.#deps.host.routableAddresses()) {
      const held = { link: this.#deps.host.nameOf(ifindex), address, length }
      if (includesGateway(wanted, held)) found += 1
      else if ((owned && ifindex === link?.ifindex) || includesGateway(former, held)) return false
    }
    return found === wanted.length
  }

  handleOutcome(state: DesiredBridgeState, { error }: ResourceReconcileResult): void {
    if (error) return
    const { name, former, answers, strays = [] } = state
    this.#appliedProxyConfig = { arp: answers.arp, neighbours: answers.neighbours }
    if (this.#firewallFiltering && this.#firewallFiltering.isFiltered === state.isFiltered)
      this.#firewallFiltering.isPending = false
    this.#configuredIfindex = this.#deps.host.linkNamed(name)?.ifindex ?? 0
    const ports = strays.flatMap((ifindex) => this.#detachedPorts.get(ifindex)?.name ?? [])
    for (const ifindex of strays) this.#detachedPorts.delete(ifindex)
    const stays = (held: IpAddressOnInterface) =>
      !includesGateway(former, held) || includesGateway(this.#wantedGateways, held)
    if (former.length > 0 && this.isInKernel(state))
      this.#storeGateways(this.addedGateways.filter(stays))
    const addresses = state.addresses.map(({ address, length }) => `${address.text}/${length}`)
    if (name) {
      this.#context.emitToFeatures({ type: 'bridge-configured' })
      this.#context.note({ code: 'bridge-configured', name, addresses })
    }
    // Skip the `ports-restored` log event if the bridge has no gateway address. Such a bridge is not needed, so no
    // ports were reattached to it.
    if (addresses.length === 0) return
    if (ports.length > 0) this.#context.note({ code: 'ports-restored', name, ports })
  }

  problem({ error }: ResourceFailure): Problem {
    return { code: 'bridge-failed', name: this.#context.config.bridge, error }
  }

  #gatewayOf(subnet: Prefix): IpAddressOnInterface {
    return { link: this.#context.config.bridge, address: gatewayOf(subnet), length: subnet.length }
  }

  #storeGateways(addedGateways: readonly IpAddressOnInterface[]): void {
    this.addedGateways = addedGateways
    this.#deps.store.markChanged()
  }
}

const includesGateway = (
  all: readonly IpAddressOnInterface[],
  one: IpAddressOnInterface,
): boolean =>
  all.some(
    ({ link, address, length }) =>
      link === one.link && address.text === one.address.text && length === one.length,
  )
