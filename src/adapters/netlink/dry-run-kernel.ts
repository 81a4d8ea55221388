/**
 * Implements the `Kernel` interface for dry runs. Reads go to the real kernel, and writes are only recorded, as
 * iproute2 commands.
 */

import { routeKeyString } from '../../core/kernel/fib-view.ts'
import type { DesiredWireguardState, ResourceReconcileResult } from '../../core/kernel/resources.ts'
import type {
  KernelDump,
  KernelRoute,
  RouteChange,
  RouteChangeResult,
  RouteTarget,
} from '../../core/kernel/route.ts'
import { formatIpRoute } from '../../core/kernel/route-text.ts'
import { wireguardDeviceNameFor } from '../../core/text/device-names.ts'
import type { Kernel } from '../../ports/kernel.ts'
import { AddressInterner, toLinkSummary } from './address-interner.ts'
import { BridgeConfigurator } from './bridge-configurator.ts'
import { BridgePortTracker } from './bridge-port-tracker.ts'
import { DryRunLinkEditor } from './dry-run-link-editor.ts'
import { ensureForwardingEnabled } from './forwarding.ts'
import { type NetlinkOptions, toHostAddress } from './kernel.ts'
import { KernelReader } from './kernel-reader.ts'
import { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { RelevantRouteFilter, serializeRoutesOfInterest } from './relevant-route-filter.ts'
import { bringUpTunnelDevice, configureTunnel } from './tunnel.ts'
import { locateUplink, possibleUplinkNames } from './uplink.ts'
import { formatEndpoint } from './wireguard/control.ts'

/** The maximum size of one datagram of a netlink dump. */
const dumpDatagramBytes = 32_768
/** The kernel's default route metric for each family. */
const defaultMetric = { 4: 0, 6: 1_024 } as const

/**
 * A kernel that only simulates writes. Later reads include the simulated changes, because the agent would otherwise
 * find them missing and keep retrying.
 */
export class DryRunKernel implements Kernel {
  readonly #options: NetlinkOptions
  readonly #record: (command: string, isUndone?: 'undone') => void
  readonly #socket = new NetlinkRequestSocket(dumpDatagramBytes)
  readonly #reader: KernelReader
  readonly #editor: DryRunLinkEditor
  readonly #bridges: BridgeConfigurator
  readonly #addedRoutes = new Map<string, KernelRoute>()
  readonly #removedRouteKeys = new Set<string>()
  #peerCommands: readonly string[] = []
  #uplinkIndex = 0

  /**
   * `record` is called for each command. If a later change cancels a command, `record` is called for it again with
   * `'undone'`.
   */
  constructor(options: NetlinkOptions, record: (command: string, isUndone?: 'undone') => void) {
    const { scope } = options
    this.#options = options
    this.#record = record
    const filter = new RelevantRouteFilter(serializeRoutesOfInterest(scope))
    const { protocol } = scope
    this.#reader = new KernelReader(this.#socket, {
      filter,
      interner: new AddressInterner(),
      protocol,
    })
    this.#editor = new DryRunLinkEditor(this.#reader, protocol, record)
    const ports = new BridgePortTracker(options.uplink.bridge)
    this.#bridges = new BridgeConfigurator(this.#editor, ports, options.node)
  }

  /** Does nothing, because a dry run does not watch for changes by other programs. */
  start: Kernel['start'] = async () => {}

  async dump(): Promise<KernelDump> {
    const routes = await this.#reader.routes()
    const stays = (route: KernelRoute) =>
      !(route.owned && this.#removedRouteKeys.has(routeKeyString(route)))
    return {
      routes: [...routes.filter(stays), ...this.#addedRoutes.values()],
      links: (await this.#editor.links()).map(toLinkSummary),
      addresses: (await this.#editor.addresses()).map(toHostAddress),
    }
  }

  async apply(changes: readonly RouteChange[]): Promise<readonly RouteChangeResult[]> {
    const { routes, links } = await this.dump()
    const nameOf = (ifindex: number) =>
      links.find((link) => link.ifindex === ifindex)?.name ?? `if${ifindex}`
    return changes.map((change): RouteChangeResult => {
      const key = routeKeyString(change.key)
      const isTaken = routes.some((route) => !route.otherTable && routeKeyString(route) === key)
      if (change.type === 'add' && isTaken && !this.#removedRouteKeys.has(key)) {
        return { change, outcome: 'exists', error: 'EEXIST' }
      }
      const before = this.#addedRoutes.get(key)
      if (change.type === 'remove' && before) {
        // This dry run added the route earlier. Withdraw the recorded `add` command instead of recording a removal.
        this.#record(
          this.#routeCommand({ type: 'add', key: change.key, target: before.target }, nameOf),
          'undone',
        )
        this.#addedRoutes.delete(key)
        return { change, outcome: 'done' }
      }
      this.#record(this.#routeCommand(change, nameOf))
      if (change.type === 'add') {
        this.#addedRoutes.set(key, { ...change.key, target: change.target, owned: true })
      } else this.#removedRouteKeys.add(key)
      return { change, outcome: 'done' }
    })
  }

  lookUpNextHops: Kernel['lookUpNextHops'] = (questions) => this.#reader.lookUpNextHops(questions)

  lookUpEffectiveRoutes: Kernel['lookUpEffectiveRoutes'] = async (questions) => {
    const answers = await this.#reader.lookUpEffectiveRoutes(questions)
    return answers.map((answer) =>
      this.#addedRoutes.has(routeKeyString(answer.question.key))
        ? { ...answer, use: { type: 'ours' as const } }
        : answer,
    )
  }

  locateUplink: Kernel['locateUplink'] = async (query) => {
    const located = await locateUplink(this.#options.uplink, this.#reader, query)
    this.#uplinkIndex = located.ifindex
    return located
  }

  configureBridge: Kernel['configureBridge'] = (wanted) => this.#bridges.configure(wanted)

  configureTunnel: Kernel['configureTunnel'] = (wanted) => configureTunnel(this.#editor, wanted)

  /**
   * Records a command for every WireGuard peer, even one that is already configured. Finding the differences would
   * mean reading the device, which would expose its private key.
   */
  async configureWireguard(
    wanted: DesiredWireguardState | undefined,
  ): Promise<ResourceReconcileResult> {
    const name = wireguardDeviceNameFor(this.#options.scope.protocol)
    const find = async () => (await this.#editor.links()).find((link) => link.name === name)
    if (wanted && !(await find())) await this.#editor.write('', { type: 'wireguard', name })
    const link = await find()
    if (link && !wanted) await this.#editor.write('', { type: 'remove', ifindex: link.ifindex })
    if (!link || !wanted) return {}
    await bringUpTunnelDevice(this.#editor, link, wanted)
    const peers = wanted.peers.map(
      ({ publicKey, allowed, endpoints: [endpoint] }) =>
        `peer ${publicKey} allowed-ips ${allowed.map(({ text }) => text)}${endpoint ? ` endpoint ${formatEndpoint(endpoint)}` : ''}`,
    )
    for (const command of this.#peerCommands) this.#record(command, 'undone')
    this.#peerCommands = [`listen-port ${wanted.port}`, ...peers].map(
      (words) => `wg set ${name} ${words}`,
    )
    for (const command of this.#peerCommands) this.#record(command)
    return {}
  }

  ensureForwarding: Kernel['ensureForwarding'] = (families, links) => {
    const uplinks = async () => possibleUplinkNames(await this.#reader.links(), this.#uplinkIndex)
    return ensureForwardingEnabled({ families, links, uplinks }, this.#editor.sysctls)
  }

  /** A dry run gives no addresses to containers, so it has no traffic to report. */
  readRecentTraffic: Kernel['readRecentTraffic'] = async () => ({ sent: [], heard: [] })

  forgetNeighbours: Kernel['forgetNeighbours'] = async () => {}

  /** A dry run sends no packets. */
  probeNeighbours: Kernel['probeNeighbours'] = async () => ({ silent: [], answering: [] })

  scanBridge: Kernel['scanBridge'] = async () => ({ answering: [], silentPorts: [] })

  stop: Kernel['stop'] = () => this.#socket.close()

  #routeCommand(change: RouteChange, nameOf: (ifindex: number) => string): string {
    const { prefix, metric } = change.key
    const { table, protocol } = this.#options.scope
    const target: RouteTarget =
      change.type === 'add' ? change.target : { type: 'other', ifindex: undefined, text: '' }
    const shown = metric === defaultMetric[prefix.family] ? 0 : metric
    const route = formatIpRoute({ prefix, metric: shown, target, owned: true }, nameOf)
    const words = ['ip', ...(prefix.family === 6 ? ['-6'] : []), 'route']
    words.push(change.type === 'add' ? 'add' : 'del', route, `proto ${protocol}`)
    return [...words, ...(table === 254 ? [] : [`table ${table}`])].join(' ')
  }
}
