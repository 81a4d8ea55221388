/**
 * Adds and removes LAN addresses on the host's interfaces. Also sends ARP and NDP probes and reads the answers, using
 * the nftables rules from probe-rules.ts.
 */

import { readAddressValue } from '../../../adapters/netlink/address-interner.ts'
import {
  decodeAddressMessage,
  encodeAddressChange,
} from '../../../adapters/netlink/address-message.ts'
import { formatMac } from '../../../adapters/netlink/bridge-port-reader.ts'
import { dumpObjects, encoderForDumpRequest } from '../../../adapters/netlink/dump.ts'
import { dumpLinks } from '../../../adapters/netlink/kernel-reader.ts'
import { NetlinkRequestSocket } from '../../../adapters/netlink/netlink-request-socket.ts'
import {
  decodeRouteMessage,
  offsetsOfMultipathGateways,
} from '../../../adapters/netlink/route-message.ts'
import * as rt from '../../../adapters/netlink/rtnetlink.ts'
import { dumpSetElements } from '../../../adapters/netlink/set-elements.ts'
import { type Address, addressBitLength } from '../../../core/ip/address.ts'
import type { Millis } from '../../../core/step/rng.ts'
import { firewallTableName } from '../../../core/text/device-names.ts'
import type { Clock } from '../../../ports/clock.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import {
  type ActionOnLanAddress,
  lanAddressLifetimeMs,
  type ObservedUseOfLanAddress,
} from '../core/lan/lan-address-election.ts'
import type { LanInterfaceInfo } from '../core/lan/lan-address-planner.ts'
import {
  macAddressTtlMs,
  type NeighbourRole,
  nameOfMacAddressSet,
  placeholderAddressForProbe,
} from '../core/lan/probe-rules.ts'
import { lanAddressTable } from '../core/table.ts'
import { type Neighbour, sendSolicitation } from './solicitation.ts'

interface LanKernelDeps {
  readonly socket: NetlinkRequestSocket
  readonly clock: Clock
  readonly protocol: number
}

/** The tolerance when comparing the ages of nftables set elements, which the kernel measures in clock ticks. */
const ageToleranceMs = 10

export class KernelAdapterForLanAddresses {
  readonly #deps: LanKernelDeps
  #netfilter: NetlinkRequestSocket | undefined

  constructor(deps: LanKernelDeps) {
    this.#deps = deps
  }

  async readInterfaceInfo(addresses: readonly Address[]): Promise<LanInterfaceInfo> {
    const { socket } = this.#deps
    const gateways = new Set<Address>()
    for (const [family, wanted] of Map.groupBy(addresses, (each) => each.family)) {
      await dumpObjects(
        socket,
        encoderForDumpRequest(rt.messageType.getRoute, family, 0, 0),
        (message) => {
          const route = decodeRouteMessage(message)
          if (route?.family !== family) return
          const gatewayOffsets = [route.gatewayOffset, ...offsetsOfMultipathGateways(route)].filter(
            Boolean,
          )
          const values = gatewayOffsets.map((at) => readAddressValue(message.data, family, at))
          for (const each of wanted) if (values.includes(each.value)) gateways.add(each)
        },
      )
    }
    const links = await dumpLinks(socket)
    const macs = new Map(links.map(({ ifindex, mac }) => [ifindex, formatMac(mac)]))
    return { macs, gateways: [...gateways] }
  }

  /**
   * Reads which MAC addresses have been seen using a LAN address. Our nftables rules collect them in sets. Resolves
   * with undefined if those rules are missing.
   */
  async observe(
    address: Address,
    { since, isMuted }: { since: Millis; isMuted: boolean },
  ): Promise<ObservedUseOfLanAddress | undefined> {
    const { clock, protocol } = this.#deps
    const table = firewallTableName(protocol) + lanAddressTable.suffix
    const macsIn = async (family: 'arp' | 'inet', kind: NeighbourRole): Promise<string[]> => {
      this.#netfilter ??= new NetlinkRequestSocket(32_768, { protocol: rt.netfilterSocketProtocol })
      const all = await dumpSetElements(this.#netfilter, {
        family,
        table,
        set: nameOfMacAddressSet(kind, address),
      })
      const ageMsMax = clock.now() - since + ageToleranceMs
      return all.flatMap(({ key, expiresInMs }) =>
        macAddressTtlMs - expiresInMs <= ageMsMax ? formatMac(key) : [],
      )
    }
    const family = address.family === 4 ? 'arp' : 'inet'
    try {
      let isUsedByClient = false
      for (const each of isMuted ? new Set([family, 'inet'] as const) : [])
        isUsedByClient ||= (await macsIn(each, 'callers')).length > 0
      return { claimingMacs: await macsIn(family, 'claims'), isUsedByClient }
    } catch (thrown) {
      if (errorCodeOf(thrown) === 'ENOENT') return undefined
      throw thrown
    }
  }

  async perform(move: ActionOnLanAddress, { address, ifindex }: Neighbour): Promise<void> {
    const { socket, protocol } = this.#deps
    if (move === 'probe' || move === 'announce')
      return sendSolicitation(socket, {
        address: placeholderAddressForProbe(address, move),
        ifindex,
      })
    const length = addressBitLength(address.family)
    const own = {
      ...address,
      ifindex,
      length,
      protocol,
      role: 'floating',
      lifetimeMs: lanAddressLifetimeMs,
    } as const
    if (move === 'release')
      return socket.request((writer) => encodeAddressChange(writer, 'remove', own))
    if (await this.#precedesHostAddress({ address, ifindex }))
      await socket.requestEach(['remove', 'add'] as const, (writer, action) =>
        encodeAddressChange(writer, action, own),
      )
    await socket.requestOrThrow(address.text, (writer) => encodeAddressChange(writer, 'add', own))
  }

  async close(): Promise<void> {
    await this.#netfilter?.close()
  }

  /**
   * True if the interface lists a service's LAN address before the host's own address. The kernel would then use the
   * service's address as the source of outgoing IPv4 packets.
   *
   * This order arises if a DHCP client re-adds the host's address.
   */
  async #precedesHostAddress({ address, ifindex }: Neighbour): Promise<boolean> {
    if (address.family === 6) return false
    const all = await dumpObjects(
      this.#deps.socket,
      encoderForDumpRequest(rt.messageType.getAddress, 4, 0),
      (message) => {
        const facts = decodeAddressMessage(message)
        if (facts?.ifindex !== ifindex) return undefined
        return { ...facts, value: readAddressValue(message.data, 4, facts.addressOffset) }
      },
    )
    const serviceIndex = all.findIndex(({ value }) => value === address.value)
    const hostIndex = all.findIndex(
      ({ length, scope }) => length < 32 && scope === rt.routeScope.universe,
    )
    return serviceIndex >= 0 && serviceIndex < hostIndex
  }
}
