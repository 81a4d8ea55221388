/** Implements the core's `Kernel` interface with rtnetlink. */

import type { Address } from '../../core/ip/address.ts'
import { contains } from '../../core/ip/prefix.ts'
import { routeKeyString } from '../../core/kernel/fib-view.ts'
import type {
  HostAddress,
  KernelChange,
  NeighbourProbeResults,
  NeighbourQuery,
  RouteKey,
} from '../../core/kernel/route.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import type { Kernel, KernelEvent, RoutesOfInterest } from '../../ports/kernel.ts'
import { AddressInterner, toLinkSummary } from './address-interner.ts'
import { BridgeConfigurator } from './bridge-configurator.ts'
import { BridgePortTracker } from './bridge-port-tracker.ts'
import { ensureForwardingEnabled } from './forwarding.ts'
import { KernelAccessQueue } from './kernel-access-queue.ts'
import { KernelLinkCache } from './kernel-link-cache.ts'
import { KernelMonitor, nativeMonitorPath } from './kernel-monitor.ts'
import type { NotificationBatch } from './kernel-notification-queue.ts'
import { type KernelAddress, KernelReader } from './kernel-reader.ts'
import { createLinkEditor, type LinkEditor } from './link-editor.ts'
import { LogOfOwnRouteWrites } from './log-of-own-route-writes.ts'
import { encodeNeighbourRequest } from './neighbour-message.ts'
import { probeNeighbours, scanBridgeNeighbours } from './neighbours.ts'
import { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { decodeNotifications } from './notification.ts'
import {
  prefixToMapKey,
  RelevantRouteFilter,
  serializeRoutesOfInterest,
} from './relevant-route-filter.ts'
import { NetlinkRouteWriter, type RouteWriteOutcome } from './route-writer.ts'
import { TrafficActivityReader } from './traffic-activity-reader.ts'
import { configureTunnel } from './tunnel.ts'
import { locateUplink, possibleUplinkNames, type UplinkOptions } from './uplink.ts'
import type { WireguardDevice } from './wireguard/device.ts'

export interface NetlinkOptions {
  readonly scope: RoutesOfInterest
  readonly uplink: UplinkOptions
  /** The id of this node, from which the bridge's MAC address is derived. */
  readonly node: string
  /**
   * The path of the native program that receives kernel notifications. An empty string selects the Node fallback, and
   * undefined means auto-detect.
   */
  readonly monitorPath?: string | undefined
  /** This node's WireGuard private key. Absent if encryption is off. */
  readonly wireguardKey?: Uint8Array | undefined
}

/** A buffer size that fits any response to a route write, which is a single error or acknowledgement. */
const writeResponseBytes = 512
/** The maximum size of one datagram of a netlink dump. */
const dumpDatagramBytes = 32_768

export class NetlinkKernel implements Kernel {
  readonly #scope: RoutesOfInterest
  readonly #uplink: UplinkOptions
  readonly #filter: RelevantRouteFilter
  readonly #interner = new AddressInterner()
  readonly #routeSocket = new NetlinkRequestSocket(writeResponseBytes)
  readonly #socket = new NetlinkRequestSocket(dumpDatagramBytes)
  readonly #writer: NetlinkRouteWriter
  readonly #reader: KernelReader
  readonly #editor: LinkEditor
  readonly #ports: BridgePortTracker
  readonly #bridges: BridgeConfigurator
  readonly #monitor: KernelMonitor
  readonly #accessQueue = new KernelAccessQueue()
  readonly #ownWrites = new LogOfOwnRouteWrites()
  readonly #links = new KernelLinkCache()
  /**
   * Other programs' routes that we have just started to watch. They must be read again, because they may have changed
   * before the watch began.
   */
  readonly #aliensToReread = new Map<string, RouteKey>()
  readonly #staleNeighbours = new Map<string, Address>()
  #deliver: ((event: KernelEvent) => void) | undefined
  #uplinkIndex = 0
  #activity: TrafficActivityReader | undefined
  readonly #wireguardKey: Uint8Array | undefined
  #wireguard: WireguardDevice | undefined

  constructor({
    scope,
    uplink,
    node,
    wireguardKey,
    monitorPath = nativeMonitorPath(),
  }: NetlinkOptions) {
    this.#wireguardKey = wireguardKey
    this.#scope = scope
    let seeds: readonly Address[] = []
    // If the seeds (bootstrap peers) cannot be resolved, keep their last known addresses. The route to a seed can
    // determine the uplink interface, and a DNS outage must not change that choice.
    const resolveSeedAddresses = async () => {
      const found = await uplink.resolveSeedAddresses()
      if (found.length > 0) seeds = found
      return seeds
    }
    this.#uplink = { ...uplink, resolveSeedAddresses }
    this.#filter = new RelevantRouteFilter(serializeRoutesOfInterest(scope))
    this.#writer = new NetlinkRouteWriter(this.#routeSocket, scope)
    const { protocol } = scope
    this.#reader = new KernelReader(this.#socket, {
      filter: this.#filter,
      interner: this.#interner,
      protocol,
    })
    this.#ports = new BridgePortTracker(uplink.bridge)
    this.#editor = createLinkEditor(this.#socket, this.#reader, protocol)
    this.#bridges = new BridgeConfigurator(this.#editor, this.#ports, node)
    this.#monitor = new KernelMonitor(monitorPath, {
      currentSetup: () => ({
        config: {
          ownPort: this.#routeSocket.portId,
          scope: serializeRoutesOfInterest(scope),
          watched: this.#filter.watchedPrefixKeys,
        },
        seq: this.#routeSocket.seq,
      }),
      onNotifications: (take) =>
        this.#accessQueue.runInOrder(() => this.#processNotifications(take())),
      onReady: (seq, missed) =>
        this.#accessQueue.runInOrder(() => this.#onMonitorReady(seq, missed)),
      report: (report) => this.#deliver?.({ type: 'problem-reported', report }),
    })
  }

  start(deliver: (event: KernelEvent) => void): Promise<void> {
    this.#deliver = deliver
    return this.#monitor.start()
  }

  readonly knownLinks = (): KernelLinkCache['all'] => this.#links.all

  dump: Kernel['dump'] = () => {
    return this.#accessQueue.runExclusive(async () => {
      const routes = await this.#reader.routes()
      const links = await this.#reader.links()
      this.#ports.observeAll(links)
      this.#links.replaceAll(links)
      const addresses = (await this.#reader.addresses()).map(toHostAddress)
      return { routes, links: links.map(toLinkSummary), addresses }
    })
  }

  apply: Kernel['apply'] = (changes) => {
    if (changes.length === 0) return Promise.resolve([])
    return this.#accessQueue.runExclusive(async () => {
      // Pause the monitor process if this write is large enough to overrun its receive buffer. The monitor is notified
      // of every route that we write, and it reads more slowly than we write.
      const bulk = changes.length + this.#ownWrites.unacknowledgedCount > this.#monitor.capacity
      const paused = bulk && (await this.#monitor.pause())
      const written = await this.#writer.write(changes)
      this.#ownWrites.record(written)
      if (paused) this.#monitor.resume(`${changes.length} routes were written at once`)
      this.#watchAliens(written)
      return written.results
    })
  }

  lookUpNextHops: Kernel['lookUpNextHops'] = (questions) => this.#reader.lookUpNextHops(questions)

  lookUpEffectiveRoutes: Kernel['lookUpEffectiveRoutes'] = (questions) =>
    this.#reader.lookUpEffectiveRoutes(questions)

  locateUplink: Kernel['locateUplink'] = async (query) => {
    const uplink = await locateUplink(this.#uplink, this.#reader, query)
    this.#uplinkIndex = uplink.ifindex
    return uplink
  }

  configureBridge: Kernel['configureBridge'] = (bridge) => this.#bridges.configure(bridge)

  configureTunnel: Kernel['configureTunnel'] = (tunnel) => configureTunnel(this.#editor, tunnel)

  configureWireguard: Kernel['configureWireguard'] = async (wanted) => {
    // Loaded lazily, because most agents never use WireGuard.
    const { WireguardDevice } = await import('./wireguard/device.ts')
    this.#wireguard ??= new WireguardDevice(this.#editor, this.#wireguardKey)
    return this.#wireguard.configure(wanted)
  }

  ensureForwarding: Kernel['ensureForwarding'] = (families, links) => {
    const uplinks = async () =>
      possibleUplinkNames(this.#links.all ?? (await this.#reader.links()), this.#uplinkIndex)
    return ensureForwardingEnabled({ families, links, uplinks })
  }

  forgetNeighbours: Kernel['forgetNeighbours'] = (addresses) => {
    for (const address of addresses) this.#staleNeighbours.set(address.text, address)
    return this.#deleteStaleNeighbours()
  }

  /**
   * Deletes stale neighbour entries in batches. With one request per entry, a burst of new address leases could build
   * up a backlog of deletions, which would delay route requests.
   */
  readonly #deleteStaleNeighbours = coalesceRuns(() => {
    const ifindex = this.#ports.bridgeIndex
    const addresses = ifindex === 0 ? [] : [...this.#staleNeighbours.values()]
    this.#staleNeighbours.clear()
    return this.#socket.requestEach(addresses, (writer, address) =>
      encodeNeighbourRequest(writer, 'delNeighbour', { address, ifindex }),
    )
  })

  async probeNeighbours(questions: readonly NeighbourQuery[]): Promise<NeighbourProbeResults> {
    // Delete the kernel's cached neighbour entries before probing. An entry can still say "reachable" shortly after
    // its neighbour has disappeared.
    await this.forgetNeighbours(questions.map(({ address }) => address))
    return probeNeighbours(questions, this.#reader)
  }

  scanBridge: Kernel['scanBridge'] = (questions) =>
    scanBridgeNeighbours(questions, this.#reader, {
      ifindex: this.#ports.bridgeIndex,
      forget: async (addresses) => this.forgetNeighbours(addresses),
    })

  readRecentTraffic: Kernel['readRecentTraffic'] = async (families) => {
    this.#activity ??= new TrafficActivityReader(this.#scope.protocol)
    return this.#activity.read(families)
  }

  async stop(): Promise<void> {
    this.#deliver = undefined
    await this.#monitor.stop()
    await Promise.all([
      this.#routeSocket.close(),
      this.#socket.close(),
      this.#wireguard?.close(),
      this.#activity?.close(),
    ])
  }

  #processNotifications(batch: NotificationBatch): void {
    const notifications = decodeNotifications(batch.notifications, {
      interner: this.#interner,
      filter: this.#filter,
      protocol: this.#scope.protocol,
      onLink: (link) => {
        this.#ports.observe(link)
        this.#links.observe(link)
      },
    })
    let lost = batch.lost
    const changes: KernelChange[] = []
    if (batch.foreignCount > 0)
      changes.push({ type: 'foreign-routes-changed', count: batch.foreignCount })
    for (const { change, seq } of notifications) {
      const isRouteChange = change.type === 'route-added' || change.type === 'route-removed'
      if (isRouteChange && !this.#ownWrites.hasAllWritesSince(seq)) lost = true
      if (!isRouteChange || !this.#ownWrites.supersedes(change.route, seq)) changes.push(change)
    }
    for (const port of this.#ports.takeRecentlyDetached())
      changes.push({ type: 'port-left', ...port })
    this.#ownWrites.acknowledgeUpTo(batch.seq)
    if (changes.length > 0) this.#deliver?.({ type: 'kernel-changed', changes })
    if (lost) this.#reportOverrun('more changes than can wait')
  }

  /**
   * Called when the monitor is receiving notifications again. Notifications of our own writes up to sequence number
   * `seq` may have been lost.
   */
  #onMonitorReady(seq: number, lossReason: string | undefined): void {
    this.#ownWrites.acknowledgeUpTo(seq)
    this.#ownWrites.invalidate()
    if (lossReason !== undefined) this.#reportOverrun(lossReason)
  }

  #reportOverrun(reason: string): void {
    this.#links.invalidate()
    this.#deliver?.({ type: 'kernel-overrun', reason })
  }

  /**
   * Starts watching each foreign route that blocked one of our writes. Skips routes inside the cluster's address
   * pools, which are always watched. Rereads each newly watched route, in case it was removed before the watch began.
   */
  #watchAliens({ results, errorsByIndex }: RouteWriteOutcome): void {
    let isNew = false
    for (const index of errorsByIndex.keys()) {
      const result = results[index]
      if (result?.outcome !== 'exists') continue
      const { change } = result
      const { prefix } = change.key
      if (this.#scope.interest.some((wide) => contains(wide, prefix))) continue
      if (!this.#filter.watch(prefixToMapKey(prefix))) continue
      isNew = true
      this.#aliensToReread.set(routeKeyString(change.key), change.key)
    }
    if (!isNew) return
    this.#monitor
      .updateWatchedPrefixes()
      .then(() => this.#readAliens())
      .catch((thrown: unknown) => {
        const reason = `cannot read what is in the way: ${thrown}`
        this.#deliver?.({ type: 'kernel-overrun', reason })
      })
  }

  async #readAliens(): Promise<void> {
    const keys = [...this.#aliensToReread.values()]
    this.#aliensToReread.clear()
    if (keys.length === 0 || !this.#deliver) return
    await this.#accessQueue.runExclusive(async () => {
      const routes = new Map(
        (await this.#reader.routes()).map((route) => [routeKeyString(route), route]),
      )
      const changes: KernelChange[] = []
      for (const key of keys) {
        const route = routes.get(routeKeyString(key))
        if (route?.owned) continue
        changes.push(route ? { type: 'route-added', route } : alienRemovedChange(key))
      }
      if (changes.length > 0) this.#deliver?.({ type: 'kernel-changed', changes })
    })
  }
}

const alienRemovedChange = (key: RouteKey): KernelChange => ({
  type: 'route-removed',
  route: { ...key, target: { type: 'other', ifindex: undefined, text: '' }, owned: false },
})

export const toHostAddress = ({ ifindex, address, length, owned }: KernelAddress): HostAddress =>
  owned ? { ifindex, address, length, owned } : { ifindex, address, length }
