/** Configures the container bridge: its addresses, its ports, and proxy ARP and NDP. Writes only the differences. */

import { createHash } from 'node:crypto'
import { type Address, address as addressWith } from '../../core/ip/address.ts'
import { overlaps, type Prefix, prefix } from '../../core/ip/prefix.ts'
import type { DesiredBridgeState } from '../../core/kernel/resources.ts'
import type { NeighbourProxyConfig } from '../../core/kernel/route.ts'
import { sysctlName } from '../../core/text/sysctl.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { LinkDetails } from '../../ports/links.ts'
import type { BridgePortTracker } from './bridge-port-tracker.ts'
import { disableIpv6Autoconfig, ensureSysctl } from './forwarding.ts'
import type { KernelAddress } from './kernel-reader.ts'
import type { AddressWithLength, LinkEditor } from './link-editor.ts'
import type { LinkAttributeChanges } from './link-message.ts'
import type { DecodedNeighbourMessage } from './neighbour-message.ts'
import { NetlinkError } from './netlink-request-socket.ts'
import { isLanBridge } from './uplink.ts'

export class BridgeConfigurator {
  readonly #editor: LinkEditor
  readonly #node: string
  readonly #ports: BridgePortTracker
  /** True if this agent enabled proxy ARP or NDP, and so may disable it again. */
  #isProxying = false
  /** The interface index of the bridge on which we have set a fixed MAC address, or 0 if there is none. */
  #fixedMacIfindex = 0

  /** `node` is this node's id, from which the bridge's MAC address is derived. */
  constructor(editor: LinkEditor, ports: BridgePortTracker, node: string) {
    this.#editor = editor
    this.#ports = ports
    this.#node = node
  }

  /** Configures the container bridge to match `wanted`. Returns an error message, or undefined on success. */
  async configure(wanted: DesiredBridgeState): Promise<string | undefined> {
    try {
      const links = await this.#editor.links()
      const found = links.find(({ name }) => name === wanted.name)
      if (wanted.addresses.length === 0) {
        await this.#reconcileAddresses(wanted, links)
        if (found?.kind !== 'bridge') return undefined
        await this.#configureNetfilter(found, wanted)
        await this.#configureProxies(found, wanted.answers)
        return undefined
      }
      const bridge = found ?? (await this.#create(wanted.name))
      if (bridge.kind !== 'bridge') {
        await this.#reconcileAddresses(wanted, links)
        return `${wanted.name} exists and is not a bridge (${bridge.kind || 'a device'})`
      }
      if (!isLanBridge(bridge, links)) await this.#harden(bridge)
      await this.#configureNetfilter(bridge, wanted)
      const { ifindex } = bridge
      if (!bridge.up) {
        await this.#changeLink(`cannot set ${wanted.name} up`, ifindex, { up: true })
      }
      if (wanted.addresses.some(({ address }) => address.family === 6)) {
        await keepAddressesOnDown(wanted.name, this.#editor)
      }
      await this.#reconcileAddresses(wanted, links, ifindex)
      await this.#reattachPorts(ifindex)
      await this.#configureProxies(bridge, wanted.answers)
      return undefined
    } catch (thrown) {
      return describeError(thrown)
    }
  }

  async #create(name: string): Promise<LinkDetails> {
    await this.#editor.write(`cannot create bridge ${name}`, {
      type: 'bridge',
      name,
      mac: deriveMac(this.#node),
    })
    const bridge = (await this.#editor.links()).find((link) => link.name === name)
    if (!bridge) throw new NetlinkError('ENODEV', `bridge ${name} vanished`)
    this.#fixedMacIfindex = bridge.ifindex
    return bridge
  }

  /** Prevents containers from changing the host's routes or the bridge's MAC address. */
  async #harden({ ifindex, name, mac: found }: LinkDetails): Promise<void> {
    if (await disableIpv6Autoconfig(name, this.#editor.sysctls))
      await this.#removeAutoconfigured(ifindex)
    if (this.#fixedMacIfindex === ifindex) return
    // Pin the bridge's MAC address, so that the kernel does not change it as ports come and go. A bridge that has lost
    // all its ports has an all-zero MAC address, which we replace with an address derived from the node id.
    const mac = found.some((byte) => byte !== 0) ? found : deriveMac(this.#node)
    await this.#changeLink(`cannot fix the hardware address of ${name}`, ifindex, { mac })
    this.#fixedMacIfindex = ifindex
  }

  /**
   * Switches netfilter on or off for bridged packets. Uses the bridge's own flags, because the sysctls would affect all
   * bridges.
   */
  async #configureNetfilter(
    bridge: LinkDetails,
    { isFiltered }: DesiredBridgeState,
  ): Promise<void> {
    if (isFiltered === undefined || isFiltered === (bridge.isFiltered === true)) return
    await this.#changeLink(`cannot set nf_call_iptables of ${bridge.name}`, bridge.ifindex, {
      isFiltered,
    })
  }

  /**
   * Removes the routes and addresses that the host learned from router advertisements on the bridge, before those were
   * disabled.
   */
  async #removeAutoconfigured(ifindex: number): Promise<void> {
    for (const one of await this.#editor.addresses()) {
      if (one.ifindex === ifindex && one.isFromRouterAdvertisement)
        await this.#writeAddress('remove', ifindex, one)
    }
    for (const route of await this.#editor.routerAdvertisedRoutes()) {
      if (route.ifindex !== ifindex) continue
      await this.#editor.write('cannot remove a route that a container advertised', {
        type: 'forget-route',
        route,
      })
    }
  }

  /**
   * Reattaches the interfaces that became detached from our bridge, whose ifindex is `master`. Skips any that have
   * since joined another bridge.
   */
  async #reattachPorts(master: number): Promise<void> {
    const { detachedIndexes } = this.#ports
    if (detachedIndexes.length === 0) return
    for (const { ifindex, name, master: other } of await this.#editor.links()) {
      if (other !== 0 || !detachedIndexes.includes(ifindex)) continue
      await this.#changeLink(`cannot attach ${name}`, ifindex, { master })
    }
    this.#ports.observeAll(await this.#editor.links())
  }

  /**
   * Removes obsolete addresses, and adds missing ones to the bridge. If `ifindex` is 0, nothing is added.
   *
   * The order matters:
   * 1. Add new addresses, because a link that loses its last IPv4 address also loses its routes.
   * 2. Remove obsolete addresses. The kernel also removes their secondary addresses.
   * 3. Add the new addresses that step 2 would have removed as secondaries, which in IPv4 have the same length. IPv6
   *    refuses one address with two lengths.
   */
  async #reconcileAddresses(
    wanted: DesiredBridgeState,
    links: readonly LinkDetails[],
    ifindex = 0,
  ): Promise<void> {
    const addresses = await this.#editor.addresses()
    const obsolete = obsoleteAddresses(wanted, { addresses, links }, this.#editor.protocol)
    const isHeld = (each: AddressWithLength) =>
      addresses.some((one) => one.ifindex === ifindex && isSameAddressAndPrefixLength(each, one))
    const mustWait = (each: AddressWithLength) =>
      obsolete.some(
        (one) =>
          overlaps(networkOf(one), networkOf(each)) &&
          (each.address.family === 6 || one.length === each.length),
      )
    const missing = ifindex === 0 ? [] : wanted.addresses.filter((each) => !isHeld(each))
    const add = async (each: AddressWithLength) => this.#writeAddress('add', ifindex, each)
    for (const each of missing) if (!mustWait(each)) await add(each)
    for (const one of obsolete) await this.#writeAddress('remove', one.ifindex, one)
    for (const each of missing) if (mustWait(each)) await add(each)
  }

  #changeLink(failure: string, ifindex: number, change: LinkAttributeChanges): Promise<void> {
    return this.#editor.write(failure, { type: 'change', ifindex, change })
  }

  #writeAddress(
    action: 'add' | 'remove',
    ifindex: number,
    { address, length }: AddressWithLength,
  ): Promise<void> {
    return this.#editor.write(`cannot ${action} address ${address.text}/${length}`, {
      type: 'address',
      action,
      ifindex,
      address,
      length,
    })
  }

  /** Configures proxy ARP and NDP, so that the bridge answers for addresses that are routed elsewhere. */
  async #configureProxies(
    { ifindex, name }: LinkDetails,
    { arp, neighbours, afresh = false }: NeighbourProxyConfig,
  ): Promise<void> {
    const isWanted = arp || neighbours.length > 0
    if (!isWanted && !this.#isProxying && !afresh) return
    this.#isProxying = isWanted
    await this.#editor.write(`cannot set proxy ARP on ${name}`, {
      type: 'proxy-arp',
      ifindex,
      on: arp,
    })
    if (neighbours.length > 0) await enableProxyNdp(name, this.#editor)
    for (const family of [
      ...(arp ? [4 as const] : []),
      ...(neighbours.length > 0 ? [6 as const] : []),
    ]) {
      await this.#editor.write(`cannot set the delay of proxies on ${name}`, {
        type: 'prompt-proxy',
        ifindex,
        family,
      })
    }
    const held = (await this.#editor.proxyNdpEntries()).filter((one) => one.ifindex === ifindex)
    const write = (action: 'add' | 'remove', address: Address) =>
      this.#editor.write(`cannot ${action} the proxy of ${address.text}`, {
        type: 'proxy',
        action,
        ifindex,
        address,
      })
    const { add, remove } = proxyChanges(held, neighbours, this.#editor.protocol)
    for (const address of remove) await write('remove', address)
    for (const address of add) await write('add', address)
  }
}

/** Makes the bridge keep its IPv6 addresses while it is down. Best effort: lost addresses are added again anyway. */
async function keepAddressesOnDown(name: string, { sysctls }: LinkEditor): Promise<void> {
  // Ignore errors. Setting the sysctl fails if /proc/sys is read-only or IPv6 is disabled. Disabled IPv6 is reported
  // later, when adding an IPv6 address to the bridge fails.
  await ensureSysctl(sysctls, `net/ipv6/conf/${name}/keep_addr_on_down`, '1').catch(() => false)
}

async function enableProxyNdp(name: string, { sysctls }: LinkEditor): Promise<void> {
  const setting = `net/ipv6/conf/${name}/proxy_ndp`
  try {
    await ensureSysctl(sysctls, setting, '1')
  } catch (thrown) {
    throw new NetlinkError(
      errorCodeOf(thrown),
      `cannot set ${sysctlName(setting)}=1, by which containers find neighbours`,
    )
  }
}

/**
 * Derives the MAC address from the node id, so that containers' neighbour caches stay valid if the bridge is recreated.
 */
function deriveMac(node: string): Uint8Array {
  const mac = createHash('sha256').update(node).digest().subarray(0, 6)
  // Locally administered, not multicast.
  mac[0] = ((mac[0] ?? 0) & 0xfc) | 0x02
  return mac
}

/**
 * Returns the addresses that this agent added to any interface and no longer needs. Other programs' addresses are never
 * included.
 */
function obsoleteAddresses(
  { name, addresses, former }: DesiredBridgeState,
  held: { readonly addresses: readonly KernelAddress[]; readonly links: readonly LinkDetails[] },
  ownProtocol: number,
): readonly KernelAddress[] {
  return held.addresses.filter((one) => {
    const link = held.links.find(({ ifindex }) => ifindex === one.ifindex)?.name
    if (link === name && addresses.some((wanted) => isSameAddressAndPrefixLength(wanted, one)))
      return false
    const isFormer = former.some(
      (gone) => gone.link === link && isSameAddressAndPrefixLength(gone, one),
    )
    // Treat an address with protocol 0 as possibly ours. Kernels before 5.18 do not report the protocol, which
    // identifies who added the address.
    const mayBeOurs = one.protocol === ownProtocol || one.protocol === 0
    return (link === name && one.owned) || (isFormer && mayBeOurs)
  })
}

/**
 * Computes which proxy NDP entries to add and remove, given the current entries in `current`. Other programs' entries
 * are never removed.
 */
function proxyChanges(
  current: readonly DecodedNeighbourMessage[],
  wanted: readonly Address[],
  ownProtocol: number,
): { readonly add: readonly Address[]; readonly remove: readonly Address[] } {
  const isWanted = ({ value }: DecodedNeighbourMessage) =>
    wanted.some((each) => each.value === value)
  return {
    add: wanted.filter((each) => !current.some(({ value }) => value === each.value)),
    remove: current
      .filter((each) => each.protocol === ownProtocol && !isWanted(each))
      .map(({ value }) => addressWith(6, value)),
  }
}

const networkOf = ({ address: { family, value }, length }: AddressWithLength): Prefix =>
  prefix(family, value, length)

export const isSameAddressAndPrefixLength = (a: AddressWithLength, b: AddressWithLength): boolean =>
  a.address.text === b.address.text && a.length === b.length

function describeError(thrown: unknown): string {
  if (!(thrown instanceof Error)) return String(thrown)
  const cause = thrown instanceof NetlinkError ? causeByErrorCode.get(thrown.code) : undefined
  return cause === undefined ? thrown.message : `${thrown.message} (${cause})`
}

/** The likely cause of each kernel error code, for use in error messages. */
const causeByErrorCode: ReadonlyMap<string, string> = new Map([
  ['EPERM', 'CAP_NET_ADMIN is missing'],
  ['EACCES', 'IPv6 is disabled on it'],
])
