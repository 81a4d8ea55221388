/**
 * A simulated network stack. It rejects the same changes as Linux, and sends the same notifications. Like Linux, it
 * removes some routes silently.
 */

import { type Address, addressBitLength, isUnroutable } from '../../src/core/ip/address.ts'
import { contains, containsAddress, type Prefix, prefix } from '../../src/core/ip/prefix.ts'
import type {
  DesiredBridgeState,
  DesiredResources,
  DesiredTunnelState,
  FirewallReconcileRequest,
  ResourceReconcileResult,
} from '../../src/core/kernel/resources.ts'
import type {
  EffectiveRouteQuery,
  EffectiveRouteResult,
  ForwardingCheckResult,
  HostAddress,
  KernelChange,
  KernelDump,
  KernelRoute,
  Link,
  NeighbourQuery,
  NeighbourScanResult,
  NextHopAnswer,
  NextHopQuery,
  RouteChange,
  RouteChangeResult,
  RouteKey,
  RouteTarget,
} from '../../src/core/kernel/route.ts'
import {
  disabledNeighbourProxyConfig,
  type NeighbourProxyConfig,
} from '../../src/core/kernel/route.ts'
import { formatIpRoute } from '../../src/core/kernel/route-text.ts'
import type { RecentTraffic } from '../../src/core/kernel/tables/activity.ts'
import { flattenTableParts } from '../../src/core/kernel/tables/parts.ts'
import type { NftSetElements, NftTableDefinition } from '../../src/core/kernel/tables/table.ts'
import type { LastWrittenNftTables } from '../../src/core/kernel/tables/tables.ts'
import type { Uplink } from '../../src/core/kernel/uplink.ts'
import { tunnelDeviceName } from '../../src/core/text/device-names.ts'
import type { KernelEvent, RoutesOfInterest } from '../../src/ports/kernel.ts'
import { formatRouteKey, formatRouteKeyWithTable, RouteTable } from './route-table.ts'
import type { UnderlayConditions } from './underlay.ts'
import { linkMtu } from './underlay.ts'

interface FakeLink extends Link {
  readonly kind: 'uplink' | 'bridge' | 'tunnel'
}

export interface FakeKernelOptions {
  readonly scope: RoutesOfInterest
  /** Addresses of the uplink, which is interface 2. */
  readonly addresses: readonly Omit<HostAddress, 'ifindex'>[]
  /** Schedules `deliver`, which passes the fake kernel's change notifications to the agent. */
  readonly scheduleDelivery: (deliver: () => void) => void
}

export const uplinkIfindex = 2
const secondLink = 'eth1'

export class FakeKernel {
  readonly #scope: RoutesOfInterest
  readonly #scheduleDelivery: (deliver: () => void) => void
  /** All routes, keyed by table, prefix and metric, in insertion order. */
  readonly #routes = new RouteTable()
  /** The routing tables that a policy rule consults before the main table. */
  readonly #policyRuleTables = new Set<number>()
  /** Why forwarding cannot be switched on. Undefined if it can. */
  forwardingError: string | undefined
  /**
   * The prefixes with recent outgoing (`sent`) and incoming (`heard`) traffic. A real host records them in an nftables
   * table.
   */
  recentTraffic: RecentTraffic = { sent: [], heard: [] }
  conditions: UnderlayConditions = {}
  firewall: LastWrittenNftTables & Partial<Pick<DesiredResources, 'opening'>> = {}
  /** The addresses of running containers, each behind its own port of the bridge. */
  #containerAddresses: readonly Address[] = []
  #isForwarding = false
  #neighbourProxy = disabledNeighbourProxyConfig
  readonly #links = new Map<number, FakeLink>()
  #addresses: HostAddress[] = []
  /**
   * The keys of other programs' routes that have blocked a write by the agent (EEXIST). The agent is always notified
   * when one of these routes changes.
   */
  readonly #blockingRouteKeys = new Set<string>()
  #deliver: ((event: KernelEvent) => void) | undefined
  #pendingChanges: KernelChange[] = []
  #lastIfindex = uplinkIfindex
  #writesToFail = 0
  #routeWrites = 0
  /** The number of writes to the temporary routes with which the agent tests paths to other hosts. */
  probeRouteWrites = 0
  boots = 1

  constructor(options: FakeKernelOptions) {
    this.#scope = options.scope
    this.#scheduleDelivery = options.scheduleDelivery
    this.#links.set(uplinkIfindex, {
      ifindex: uplinkIfindex,
      name: 'eth0',
      up: true,
      carrier: true,
      mtu: linkMtu,
      kind: 'uplink',
    })
    for (const held of options.addresses) this.addAddress({ ...held, ifindex: uplinkIfindex })
  }

  /** The number of route writes that changed something. */
  get routeWrites(): number {
    return this.#routeWrites
  }

  /** All routes, in every table. */
  get routes(): readonly KernelRoute[] {
    return [...this.#routes.values()]
  }

  isUp(ifindex: number): boolean {
    return this.#links.get(ifindex)?.up === true
  }

  // The methods below are called by the agent. They take effect immediately; the simulated host adds the latency.

  watch(deliver: (event: KernelEvent) => void): void {
    this.#deliver = deliver
    this.#pendingChanges = []
  }

  unwatch(): void {
    this.#deliver = undefined
  }

  dump(): KernelDump {
    return {
      routes: this.routes.filter(
        (route) =>
          route.owned || (this.#isInConsultedTable(route) && this.#isInteresting(route.prefix)),
      ),
      links: [...this.#links.values()].map(toLink),
      addresses: [...this.#addresses],
    }
  }

  apply(changes: readonly RouteChange[]): readonly RouteChangeResult[] {
    return changes.map((change) => {
      const [outcome, error] = this.#applyChange(change)
      if (outcome === 'done') this.#routeWrites += 1
      if (outcome === 'done' && isTemporaryProbeRoute(change.key)) this.probeRouteWrites += 1
      return { change, outcome, ...(error && { error }) }
    })
  }

  lookUpNextHops(questions: readonly NextHopQuery[]): readonly NextHopAnswer[] {
    return questions.map((question) => ({
      question,
      ifindex: this.#findOnLinkIfindex(question.nextHop, question.ifindex),
    }))
  }

  lookUpEffectiveRoutes(
    questions: readonly EffectiveRouteQuery[],
  ): readonly EffectiveRouteResult[] {
    return questions.map((question) => ({ question, use: this.#effectiveRouteOf(question) }))
  }

  ensureForwarding(): ForwardingCheckResult {
    if (this.forwardingError !== undefined) return { restored: [], error: this.forwardingError }
    const restored = this.#isForwarding ? [] : ['net.ipv4.ip_forward']
    this.#isForwarding = true
    return { restored }
  }

  /** The addresses for which the container bridge acts as an ARP or NDP proxy. */
  get neighbourProxy(): NeighbourProxyConfig {
    return this.#neighbourProxy
  }

  get isForwarding(): boolean {
    return this.#isForwarding
  }

  locateUplink(): Uplink {
    const link = this.#links.get(uplinkIfindex)
    if (!link?.up) return { ifindex: 0, name: '', nextHops: [] }
    const held = this.#addresses.filter(({ ifindex }) => ifindex === uplinkIfindex)
    const nextHops = ([4, 6] as const).flatMap((family) => {
      const first = held.find(({ address }) => address.family === family)
      return first ? [first.address] : []
    })
    const second = this.linkIndex(secondLink)
    const alternates = this.#addresses.flatMap(({ ifindex, address }) =>
      ifindex === second ? address : [],
    )
    return { ifindex: uplinkIfindex, name: link.name, nextHops, mtu: link.mtu, alternates }
  }

  configureBridge(bridge: DesiredBridgeState): string | undefined {
    this.#neighbourProxy = bridge.answers
    for (const hostAddress of [...this.#addresses]) {
      const name = this.#links.get(hostAddress.ifindex)?.name
      const isWanted = bridge.addresses.some((wanted) =>
        isSameAddressAndLength(hostAddress, wanted),
      )
      if (name === bridge.name && isWanted) continue
      const isFormer = bridge.former.some(
        (gone) => gone.link === name && isSameAddressAndLength(hostAddress, gone),
      )
      if (isFormer || (name === bridge.name && hostAddress.owned)) this.#dropAddress(hostAddress)
    }
    if (bridge.addresses.length === 0) return undefined
    const link = this.#linkNamed(bridge.name) ?? this.#makeLink(bridge.name, 'bridge')
    if (link.kind !== 'bridge') return `${bridge.name} is not a bridge`
    if (!link.up) this.setLink(bridge.name, 'up')
    for (const wanted of bridge.addresses) {
      this.#putAddress({ ...wanted, ifindex: link.ifindex, owned: true })
    }
    return undefined
  }

  configureFirewall({ resource, desired }: FirewallReconcileRequest): ResourceReconcileResult {
    if (resource === 'survey') return {}
    this.firewall = { ...this.firewall, [resource]: desired }
    return {}
  }

  /** Returns the sets of those tables that exist and enforce a setting. */
  readSets(tables: readonly NftTableDefinition[]): Map<string, NftSetElements> {
    const states = new Map(Object.entries(this.firewall))
    const found = tables.filter(({ name, enforces }) => enforces && states.get(name))
    return new Map(
      found.map((table) => {
        const { sets } = flattenTableParts(table.contents(states.get(table.name)))
        return [table.name, new Map(sets.map(({ name, elements }) => [name, new Set(elements)]))]
      }),
    )
  }

  /** Removes everything that an agent has set up, as a reboot does. */
  reboot(): void {
    for (const { name, kind } of [...this.#links.values()])
      if (kind === 'tunnel' || name === 'starling0') this.removeLink(name)
    for (const route of this.routes) if (route.owned) this.removeRoute(route)
    this.firewall = {}
    this.switchForwardingOff()
    this.boots += 1
  }

  configureTunnel(
    tunnel: DesiredTunnelState | undefined,
    name = tunnelDeviceName(this.#scope.protocol),
  ): string | undefined {
    if (!tunnel) {
      this.removeLink(name)
      return undefined
    }
    const { ifindex } = this.#linkNamed(name) ?? this.#makeLink(name, 'tunnel')
    if (!this.isUp(ifindex)) this.setLink(name, 'up')
    this.setMtu(name, tunnel.mtu)
    const wanted = [...tunnel.gateways, ...tunnel.trialAddresses].map((address) => ({
      ifindex,
      address,
      length: addressBitLength(address.family),
      owned: true as const,
    }))
    for (const held of wanted) this.addAddress(held)
    for (const hostAddress of this.#addresses.filter((one) => one.ifindex === ifindex)) {
      if (!wanted.some((one) => sameAddress(one, hostAddress))) this.removeAddress(hostAddress)
    }
    return undefined
  }

  scanBridge(questions: readonly NeighbourQuery[]): NeighbourScanResult {
    const queried = new Set(questions.map(({ address }) => address.text))
    return {
      answering: this.#containerAddresses.filter(({ text }) => queried.has(text)),
      silentPorts: this.#containerAddresses.flatMap(({ text }, port) =>
        queried.has(text) ? [] : port,
      ),
    }
  }

  attachContainers(bridge: string, containerAddresses: readonly Address[]): void {
    this.#containerAddresses = containerAddresses
    this.setCarrier(bridge, containerAddresses.length > 0 ? 'on' : 'off')
  }

  routeTo(destination: Address): RouteTarget | undefined {
    return this.#lookUpRoute(destination, 0)?.target
  }

  // The methods below simulate other programs that change the kernel, either by altering what the agent has set up or
  // by adding routes of their own.

  /** Like `ip route replace`. */
  putRoute(route: KernelRoute): void {
    const before = this.#routes.get(route)
    this.#routes.set(route)
    if (before && before.owned !== route.owned) this.#reportRoute('route-removed', before)
    this.#reportRoute('route-added', route)
  }

  removeRoute(key: RouteKey & Pick<KernelRoute, 'otherTable'>): void {
    const route = this.#routes.get(key)
    if (!route) return
    this.#routes.delete(key)
    this.#reportRoute('route-removed', route)
  }

  /** Adds or removes a policy rule that consults `table` before the main table. */
  setRule(table: number, state: 'present' | 'absent'): void {
    if (state === 'present') this.#policyRuleTables.add(table)
    else this.#policyRuleTables.delete(table)
    this.#report({ type: 'rules-changed' })
  }

  /** Removes a nexthop object. As in Linux, the routes that use it disappear without notification. */
  removeNexthopObject(id: number): void {
    for (const route of [...this.#routes.values()]) {
      const { target } = route
      if (target.type === 'other' && target.text === `nhid ${id}`) this.#routes.delete(route)
    }
    this.#report({ type: 'nexthop-objects-changed' })
  }

  switchForwardingOff(): void {
    this.#isForwarding = false
    this.#report({ type: 'forwarding-changed' })
  }

  setLink(name: string, state: 'up' | 'down'): void {
    const link = this.#linkNamed(name)
    if (!link) return
    const up = state === 'up'
    const changed: FakeLink = { ...link, up, carrier: up }
    this.#links.set(link.ifindex, changed)
    if (!up) this.#dropRoutesOf(link.ifindex)
    this.#report({ type: 'link-changed', link: toLink(changed) })
    if (!up || link.up) return
    for (const hostAddress of this.#addresses) {
      if (hostAddress.ifindex === link.ifindex) this.#addConnectedRoute(hostAddress)
    }
  }

  /** Unplugs or plugs in the cable. The routes stay. */
  setCarrier(name: string, state: 'on' | 'off'): void {
    const link = this.#linkNamed(name)
    if (!link?.up) return
    const changed: FakeLink = { ...link, carrier: state === 'on' }
    this.#links.set(link.ifindex, changed)
    this.#report({ type: 'link-changed', link: toLink(changed) })
  }

  setMtu(name: string, mtu: number): void {
    const link = this.#linkNamed(name)
    if (!link) return
    this.#links.set(link.ifindex, { ...link, mtu })
    this.#report({ type: 'link-changed', link: toLink({ ...link, mtu }) })
  }

  removeLink(name: string): void {
    const link = this.#linkNamed(name)
    if (!link) return
    this.#links.delete(link.ifindex)
    this.#dropRoutesOf(link.ifindex)
    for (const hostAddress of this.#addresses.filter(({ ifindex }) => ifindex === link.ifindex)) {
      this.removeAddress(hostAddress)
    }
    this.#report({ type: 'link-removed', ifindex: link.ifindex, name })
  }

  addLink(name: string): number {
    const { ifindex } = this.#linkNamed(name) ?? this.#makeLink(name, 'bridge')
    return ifindex
  }

  addAddress(hostAddress: HostAddress): void {
    if (this.#putAddress(hostAddress)) this.#report({ type: 'address-added', address: hostAddress })
  }

  /**
   * Removes an address. If it was the interface's last IPv4 address, the interface's IPv4 routes disappear without
   * notification.
   */
  removeAddress(hostAddress: HostAddress): void {
    if (!this.#dropAddress(hostAddress)) return
    this.#report({ type: 'address-removed', address: hostAddress })
    const { ifindex } = hostAddress
    const isLast = !this.#addresses.some(
      (other) => other.ifindex === ifindex && other.address.family === 4,
    )
    if (hostAddress.address.family === 4 && isLast) this.#dropRoutesOf(ifindex, 4)
  }

  /** Replaces the addresses of the uplink. */
  setUplinkAddresses(addresses: readonly Omit<HostAddress, 'ifindex'>[]): void {
    const former = this.#addresses.filter(({ ifindex }) => ifindex === uplinkIfindex)
    for (const held of addresses) this.addAddress({ ...held, ifindex: uplinkIfindex })
    for (const hostAddress of former)
      if (!addresses.some((one) => isSameAddressAndLength(one, hostAddress)))
        this.removeAddress(hostAddress)
  }

  /** Creates a second interface with this address, or removes the interface if `address` is undefined. */
  setSecondInterface(address: Address | undefined): void {
    this.removeLink(secondLink)
    if (!address) return
    const { ifindex } = this.#makeLink(secondLink, 'uplink')
    this.setCarrier(secondLink, 'on')
    this.addAddress({ ifindex, address, length: 16 })
  }

  hasAddress({ text }: Address): boolean {
    return this.#addresses.some(({ address }) => address.text === text)
  }

  linkIndex(name: string): number | undefined {
    return this.#linkNamed(name)?.ifindex
  }

  /** Simulates a netlink buffer overrun, which drops all pending notifications. */
  simulateOverrun(reason: string): void {
    this.#pendingChanges = []
    this.#scheduleDelivery(() => this.#deliver?.({ type: 'kernel-overrun', reason }))
  }

  /** Makes the next `count` route writes fail with ENOBUFS. */
  failWrites(count: number): void {
    this.#writesToFail = count
  }

  #applyChange(change: RouteChange): [RouteChangeResult['outcome'], string?] {
    if (this.#writesToFail > 0) {
      this.#writesToFail -= 1
      return ['failed', 'ENOBUFS']
    }
    const { key } = change
    const found = this.#routes.get(key)
    if (change.type === 'remove') {
      if (!found?.owned) return ['absent', 'ESRCH']
      if (hasOtherNextHop(found.target, change.nextHop)) return ['absent', 'ESRCH']
      this.#routes.delete(key)
      // Restore any connected route that the removed route had overwritten. Linux would have kept both routes, but
      // this simulation stores only one per key.
      for (const hostAddress of this.#addresses)
        if (
          hostAddress.length === key.prefix.length &&
          containsAddress(key.prefix, hostAddress.address)
        )
          this.#addConnectedRoute(hostAddress)
      return ['done']
    }
    if (found) {
      if (!found.owned) this.#blockingRouteKeys.add(formatRouteKey(key))
      return ['exists', 'EEXIST']
    }
    const { target } = change
    const isDevice = target.type === 'on-link' || 'source' in target
    if (isDevice && !this.isUp(target.ifindex)) return ['failed', 'ENETDOWN']
    if (
      target.type === 'via' &&
      this.#findOnLinkIfindex(target.nextHop, target.ifindex) !== target.ifindex
    ) {
      return ['not-on-link', 'ENETUNREACH']
    }
    this.#routes.set({ ...key, target, owned: true })
    return ['done']
  }

  /**
   * Returns the index of the interface on which `nextHop` is directly reachable. A non-zero `ifindex` restricts the
   * search to that interface.
   */
  #findOnLinkIfindex(nextHop: Address, ifindex: number): number | undefined {
    if (isUnroutable(nextHop)) return undefined
    if (this.#addresses.some(({ address }) => address.text === nextHop.text)) return undefined
    const target = this.#lookUpRoute(nextHop, ifindex)?.target
    if (target?.type === 'encrypted') return target.ifindex
    if (target?.type !== 'other' || target.text !== '' || target.ifindex === undefined)
      return undefined
    return this.isUp(target.ifindex) ? target.ifindex : undefined
  }

  #effectiveRouteOf({ key, destination }: EffectiveRouteQuery): EffectiveRouteResult['use'] {
    const route = this.#lookUpRoute(destination, 0)
    if (!route) return { type: 'none', error: 'ENETUNREACH' }
    if (route.owned && formatRouteKey(route) === formatRouteKey(key)) {
      const { target } = route
      const isDown = target.type === 'via' && !this.#links.get(target.ifindex)?.carrier
      return { type: isDown ? 'dead' : 'ours' }
    }
    if (route.target.type === 'other' && route.target.text === 'blackhole') {
      return { type: 'none', error: 'EINVAL' }
    }
    const { prefix: to, otherTable, target } = route
    const ifindex = 'ifindex' in target ? target.ifindex : undefined
    const text = formatIpRoute(route, (index) => `if${index}`)
    return { type: 'other', route: text, prefix: to, otherTable, ifindex }
  }

  #lookUpRoute(destination: Address, ifindex: number): KernelRoute | undefined {
    const tables = [...[...this.#policyRuleTables].sort((a, b) => a - b), undefined]
    return this.#routes.match(destination, ifindex, tables)
  }

  #isInConsultedTable({ otherTable }: KernelRoute): boolean {
    return otherTable === undefined || this.#policyRuleTables.has(otherTable)
  }

  #makeLink(name: string, kind: FakeLink['kind']): FakeLink {
    this.#lastIfindex += 1
    const link: FakeLink = {
      ifindex: this.#lastIfindex,
      name,
      up: true,
      carrier: kind === 'tunnel',
      mtu: linkMtu,
      kind,
    }
    this.#links.set(link.ifindex, link)
    return link
  }

  #putAddress(hostAddress: HostAddress): boolean {
    if (this.#addresses.some((other) => sameAddress(other, hostAddress))) return false
    this.#addresses.push(hostAddress)
    this.#addConnectedRoute(hostAddress)
    return true
  }

  /**
   * Adds the connected route for an address, and reports it. Linux reports this route even to the program that added
   * the address.
   */
  #addConnectedRoute(hostAddress: HostAddress): void {
    // A /32 or /128 address has no connected route.
    if (hostAddress.length === addressBitLength(hostAddress.address.family)) return
    const route = connectedRoute(hostAddress)
    if (!this.#routes.get(route) && this.isUp(hostAddress.ifindex)) this.putRoute(route)
  }

  #dropAddress(hostAddress: HostAddress): boolean {
    const rest = this.#addresses.filter((other) => !sameAddress(other, hostAddress))
    if (rest.length === this.#addresses.length) return false
    this.#addresses = rest
    const route = connectedRoute(hostAddress)
    const isShared = rest.some(
      (other) =>
        other.ifindex === hostAddress.ifindex &&
        formatRouteKeyWithTable(connectedRoute(other)) === formatRouteKeyWithTable(route),
    )
    if (!isShared && this.#routes.get(route)?.target.type === 'other') {
      this.removeRoute(route)
    }
    return true
  }

  #dropRoutesOf(ifindex: number, only?: 4 | 6): void {
    for (const route of [...this.#routes.values()]) {
      if (route.target.type === 'unreachable' || route.target.ifindex !== ifindex) continue
      if (only !== undefined && route.prefix.family !== only) continue
      this.#routes.delete(route)
      // Like Linux, send a notification for removed IPv6 routes only.
      if (route.prefix.family === 6) this.#reportRoute('route-removed', route)
    }
  }

  #linkNamed(name: string): FakeLink | undefined {
    for (const link of this.#links.values()) if (link.name === name) return link
    return undefined
  }

  #isInteresting(candidate: Prefix): boolean {
    return this.#scope.interest.some((interest) => contains(interest, candidate))
  }

  #reportRoute(type: 'route-added' | 'route-removed', route: KernelRoute): void {
    const wasInTheWay = this.#blockingRouteKeys.has(formatRouteKey(route)) && !route.owned
    if (wasInTheWay && type === 'route-removed')
      this.#blockingRouteKeys.delete(formatRouteKey(route))
    const isRelevant =
      this.#isInConsultedTable(route) && (wasInTheWay || this.#isInteresting(route.prefix))
    if (route.owned || isRelevant) this.#report({ type, route })
    else this.#report({ type: 'foreign-routes-changed', count: 1 })
  }

  #report(change: KernelChange): void {
    if (!this.#deliver) return
    this.#pendingChanges.push(change)
    if (this.#pendingChanges.length > 1) return
    this.#scheduleDelivery(() => {
      const changes = this.#pendingChanges
      this.#pendingChanges = []
      if (changes.length > 0) this.#deliver?.({ type: 'kernel-changed', changes })
    })
  }
}

const toLink = ({ kind: _, ...link }: FakeLink): Link => link

/**
 * True for a /32 or /128 route to one of a subnet's first two addresses. Agents add such routes temporarily to test a
 * path to another host.
 *
 * Assumes that a subnet starts at every multiple of `subnetSize`. If the real subnets are larger, some ordinary
 * addresses match too.
 */
export const isTemporaryProbeRoute = (
  { prefix: { first, last } }: RouteKey,
  subnetSize = 256n,
): boolean => first === last && first % subnetSize < 2n

const isSameAddressAndLength = (
  a: Omit<HostAddress, 'ifindex'>,
  b: Omit<HostAddress, 'ifindex'>,
): boolean => a.address.text === b.address.text && a.length === b.length

const connectedPrefix = (hostAddress: HostAddress): Prefix =>
  prefix(hostAddress.address.family, hostAddress.address.value, hostAddress.length)

const connectedRoute = (hostAddress: HostAddress): KernelRoute => ({
  prefix: connectedPrefix(hostAddress),
  metric: 0,
  target: { type: 'other', ifindex: hostAddress.ifindex, text: '' },
  owned: false,
})

const sameAddress = (a: HostAddress, b: HostAddress): boolean =>
  a.ifindex === b.ifindex && a.address.text === b.address.text && a.length === b.length

const hasOtherNextHop = (target: RouteTarget, nextHop: Address | undefined): boolean =>
  nextHop !== undefined && target.type === 'via' && target.nextHop.text !== nextHop.text
