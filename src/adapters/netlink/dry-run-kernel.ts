/** A Kernel port for dry runs, which reads the real kernel and records writes as commands of iproute2. */

import { bitsOf } from '../../core/ip/address.ts'
import { keyText } from '../../core/kernel/kernel-routes.ts'
import type {
  BridgeState,
  ResourceOutcome,
  TunnelState,
  WireguardState,
} from '../../core/kernel/resources.ts'
import type {
  BridgeScan,
  HostAddress,
  KernelDump,
  KernelRoute,
  Link,
  NeighbourAnswers,
  RouteChange,
  RouteResult,
  RouteTarget,
} from '../../core/kernel/route.ts'
import { routeText } from '../../core/kernel/route-text.ts'
import { tunnelDevice, wireguardDevice } from '../../core/text/device-names.ts'
import { sysctlName } from '../../core/text/sysctl.ts'
import type { Kernel } from '../../ports/kernel.ts'
import { unlessAbsent } from '../../ports/thrown.ts'
import { isSameAddress, obsoleteAddresses, proxyChanges } from './bridge.ts'
import {
  checkForwarding,
  distrustPorts,
  ensure,
  kernelSettings,
  type Settings,
} from './forwarding.ts'
import { Interner, linkOf } from './interner.ts'
import { hostAddressOf, type NetlinkOptions } from './kernel.ts'
import { Reader } from './reader.ts'
import { byteScope, ScopeFilter } from './scope.ts'
import { RequestSocket } from './socket.ts'
import { isLanBridge, locateUplink, uplinkNames } from './uplink.ts'
import { endpointText } from './wireguard/control.ts'

/** The kernel's limit on one part of a dump. */
const dumpPartBytes = 32_768
/** No real link has this index, or those just below it. */
const bridgeIndex = 0x7fff_ffff
/** The kernel's defaults. */
const usualMetric = { 4: 0, 6: 1_024 } as const

/** Remembers what was written, so that later reads include it and the core comes to rest. */
export class RehearsedKernel implements Kernel {
  readonly #options: NetlinkOptions
  readonly #record: (command: string, isUndone?: 'undone') => void
  readonly #socket = new RequestSocket(dumpPartBytes)
  readonly #reader: Reader
  readonly #routes = new Map<string, KernelRoute>()
  readonly #removed = new Set<string>()
  readonly #settings: RehearsedSettings
  #bridge: Link | undefined
  readonly #devices = new Map<string, Link>()
  readonly #deleted = new Set<string>()
  #peerCommands: readonly string[] = []
  #located = 0
  #addresses: HostAddress[] = []
  #gone: HostAddress[] = []

  /** `record`: called once for each command, and again if a later command undoes it. */
  constructor(options: NetlinkOptions, record: (command: string, isUndone?: 'undone') => void) {
    const { scope } = options
    this.#options = options
    this.#record = record
    this.#settings = new RehearsedSettings(record)
    const filter = new ScopeFilter(byteScope(scope))
    const { protocol } = scope
    this.#reader = new Reader(this.#socket, { filter, interner: new Interner(), protocol })
  }

  /** Changes by other programs are not watched. */
  start(): Promise<void> {
    return Promise.resolve()
  }

  async dump(): Promise<KernelDump> {
    const routes = await this.#reader.routes()
    const links = (await this.#reader.links()).map(linkOf)
    const addresses = (await this.#reader.addresses()).map(hostAddressOf)
    const stays = (route: KernelRoute) => !(route.owned && this.#removed.has(keyText(route)))
    return {
      routes: [...routes.filter(stays), ...this.#routes.values()],
      links: [
        ...links.filter(({ name }) => !this.#devices.has(name) && !this.#deleted.has(name)),
        this.#bridge,
        ...this.#devices.values(),
      ].filter((link) => link !== undefined),
      addresses: [...addresses.filter((one) => !isIn(this.#gone, one)), ...this.#addresses],
    }
  }

  async apply(changes: readonly RouteChange[]): Promise<readonly RouteResult[]> {
    const { routes, links } = await this.dump()
    const nameOf = (ifindex: number) =>
      links.find((link) => link.ifindex === ifindex)?.name ?? `if${ifindex}`
    return changes.map((change): RouteResult => {
      const key = keyText(change.key)
      const isTaken = routes.some((route) => !route.otherTable && keyText(route) === key)
      if (change.type === 'add' && isTaken && !this.#removed.has(key)) {
        return { change, outcome: 'exists', error: 'EEXIST' }
      }
      const before = this.#routes.get(key)
      if (change.type === 'remove' && before) {
        // The command for a route that is removed again can be omitted.
        this.#record(
          this.#routeCommand({ type: 'add', key: change.key, target: before.target }, nameOf),
          'undone',
        )
        this.#routes.delete(key)
        return { change, outcome: 'done', error: '' }
      }
      this.#record(this.#routeCommand(change, nameOf))
      if (change.type === 'add') {
        this.#routes.set(key, { ...change.key, target: change.target, owned: true })
      } else this.#removed.add(key)
      return { change, outcome: 'done', error: '' }
    })
  }

  lookUpNextHops: Kernel['lookUpNextHops'] = (questions) => this.#reader.lookUpNextHops(questions)

  lookUpUsage: Kernel['lookUpUsage'] = async (questions) => {
    const answers = await this.#reader.lookUpUsage(questions)
    return answers.map((answer) =>
      this.#routes.has(keyText(answer.question.key))
        ? { ...answer, use: { type: 'ours' as const } }
        : answer,
    )
  }

  locateUplink: Kernel['locateUplink'] = async (subnets) => {
    const located = await locateUplink(this.#options.uplink, this.#reader, subnets)
    this.#located = located.ifindex
    return located
  }

  async configureBridge(wanted: BridgeState): Promise<string> {
    const { name, addresses, answers } = wanted
    const { protocol } = this.#options.scope
    const links = await this.#reader.links()
    const held = await this.dump()
    const before = { addresses: await this.#reader.addresses(), links }
    for (const one of obsoleteAddresses(wanted, before, protocol)) {
      const link = links.find(({ ifindex }) => ifindex === one.ifindex)?.name
      this.#gone.push(hostAddressOf(one))
      this.#record(`ip addr del ${one.address.text}/${one.length} dev ${link}`)
    }
    if (addresses.length === 0) return ''
    const found = links.find((link) => link.name === name)
    if (found && found.kind !== 'bridge') {
      return `${name} exists and is not a bridge (${found.kind || 'a device'})`
    }
    if (!found && !this.#bridge) {
      this.#record(`ip link add ${name} type bridge`)
      this.#bridge = { ifindex: bridgeIndex, name, up: true, carrier: false, mtu: 1_500 }
    }
    if (!found || !isLanBridge(found, links)) await distrustPorts(name, this.#settings)
    if (!found?.up) this.#record(`ip link set ${name} up`)
    if (addresses.some(({ address }) => address.family === 6)) {
      await this.#switchOn(`net/ipv6/conf/${name}/keep_addr_on_down`)
    }
    const ifindex = found?.ifindex ?? bridgeIndex
    const there = held.addresses.filter((other) => other.ifindex === ifindex)
    for (const one of addresses) {
      if (isIn(there, one)) continue
      // The agent adds its protocol number to the address, which iproute2 before 6.3 cannot do.
      this.#record(`ip addr add ${one.address.text}/${one.length} dev ${name}`)
      this.#addresses.push({ ...one, ifindex, owned: true })
    }
    if (answers.arp) await this.#switchOn(`net/ipv4/conf/${name}/proxy_arp`)
    if (answers.neighbours.length > 0) {
      await this.#switchOn(`net/ipv6/conf/${name}/proxy_ndp`)
    }
    const proxied = (await this.#reader.proxied()).filter((one) => one.ifindex === ifindex)
    const { add, remove } = proxyChanges(proxied, answers.neighbours, protocol)
    for (const { text } of remove) this.#record(`ip neigh del proxy ${text} dev ${name}`)
    for (const { text } of add) this.#record(`ip neigh add proxy ${text} dev ${name}`)
    return ''
  }

  configureTunnel(wanted: TunnelState | undefined): Promise<string> {
    const name = tunnelDevice(this.#options.scope.protocol)
    return this.#configureDevice(
      { name, type: `vxlan dstport ${wanted?.port} external gpe` },
      wanted,
    )
  }

  /** Lists all peers, because reading the device would also read its key. */
  async configureWireguard(wanted: WireguardState | undefined): Promise<ResourceOutcome> {
    const name = wireguardDevice(this.#options.scope.protocol)
    await this.#configureDevice(
      { name, type: 'wireguard' },
      wanted && { ...wanted, trialAddresses: [] },
    )
    if (!wanted) return { error: '' }
    const peers = wanted.peers.map(
      ({ publicKey, allowed, endpoints: [endpoint] }) =>
        `peer ${publicKey} allowed-ips ${allowed.map(({ text }) => text)}${endpoint ? ` endpoint ${endpointText(endpoint)}` : ''}`,
    )
    for (const command of this.#peerCommands) this.#record(command, 'undone')
    this.#peerCommands = [`listen-port ${wanted.port}`, ...peers].map(
      (words) => `wg set ${name} ${words}`,
    )
    for (const command of this.#peerCommands) this.#record(command)
    return { error: '' }
  }

  async #configureDevice(
    { name, type }: Record<'name' | 'type', string>,
    wanted: TunnelState | undefined,
  ): Promise<string> {
    const { links, addresses } = await this.dump()
    const found = links.find((link) => link.name === name)
    if (!wanted && found) {
      this.#record(`ip link del ${name}`)
      this.#deleted.add(name)
    }
    if (!wanted) return ''
    const { mtu, gateways, trialAddresses } = wanted
    const ifindex = found?.ifindex ?? bridgeIndex - 1 - this.#devices.size
    this.#devices.set(name, { ifindex, name, up: true, carrier: true, mtu })
    if (!found) this.#record(`ip link add ${name} type ${type}`)
    if (found?.mtu !== mtu) this.#record(`ip link set ${name} mtu ${mtu}`)
    if (!found?.up) this.#record(`ip link set ${name} up`)
    const held = addresses.filter((one) => one.ifindex === ifindex)
    for (const address of [...gateways, ...trialAddresses]) {
      const one = { address, length: bitsOf(address.family) }
      if (isIn(held, one)) continue
      const [always, hidden] =
        address.family === 4 ? ['', ' scope link'] : [' nodad noprefixroute', ' preferred_lft 0']
      this.#record(
        `ip addr add ${address.text} dev ${name}${always}${gateways.includes(address) ? '' : hidden}`,
      )
      this.#addresses.push({ ...one, ifindex, owned: true })
    }
    return ''
  }

  checkForwarding: Kernel['checkForwarding'] = (families, links) => {
    const uplinks = async () => uplinkNames(await this.#reader.links(), this.#located)
    return checkForwarding({ families, links, uplinks }, this.#settings)
  }

  /** No address is granted in a dry run. */
  forgetNeighbours(): Promise<void> {
    return Promise.resolve()
  }

  /** A dry run sends no packets. */
  probeNeighbours(): Promise<NeighbourAnswers> {
    return Promise.resolve({ silent: [], answering: [] })
  }

  scanBridge(): Promise<BridgeScan> {
    return Promise.resolve({ answering: [], silentPorts: [] })
  }

  async stop(): Promise<void> {
    await this.#socket.close()
  }

  async #switchOn(setting: string): Promise<void> {
    await ensure(this.#settings, setting, '1').catch(() => false)
  }

  #routeCommand(change: RouteChange, nameOf: (ifindex: number) => string): string {
    const { prefix, metric } = change.key
    const { table, protocol } = this.#options.scope
    const target: RouteTarget =
      change.type === 'add' ? change.target : { type: 'other', ifindex: undefined, text: '' }
    const shown = metric === usualMetric[prefix.family] ? 0 : metric
    const route = routeText({ prefix, metric: shown, target, owned: true }, nameOf)
    const words = ['ip', ...(prefix.family === 6 ? ['-6'] : []), 'route']
    words.push(change.type === 'add' ? 'add' : 'del', route, `proto ${protocol}`)
    return [...words, ...(table === 254 ? [] : [`table ${table}`])].join(' ')
  }
}

class RehearsedSettings implements Settings {
  readonly #record: (command: string) => void
  readonly #written = new Map<string, string>()

  constructor(record: (command: string) => void) {
    this.#record = record
  }

  async read(path: string): Promise<string> {
    const is = this.#written.get(path) ?? (await kernelSettings.read(path).catch(unlessAbsent))
    // A link that does not exist yet will have the defaults.
    return is ?? kernelSettings.read(path.replace(/(?<=\/conf\/).*(?=\/)/, 'default'))
  }

  async write(path: string, value: string): Promise<void> {
    this.#written.set(path, value)
    this.#record(`sysctl -w ${sysctlName(path)}=${value}`)
  }
}

type Addressed = Omit<HostAddress, 'ifindex'>

const isIn = (held: readonly Addressed[], one: Addressed): boolean =>
  held.some((other) => isSameAddress(other, one))
