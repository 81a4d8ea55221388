/**
 * Reads which containers are on the bridge, and enables hairpin mode so that a service's containers can reach
 * themselves.
 */

import { BridgePortReader, formatMac } from '../../adapters/netlink/bridge-port-reader.ts'
import type { MessageWriter } from '../../adapters/netlink/message-writer.ts'
import type { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import { linkAttribute, messageType } from '../../adapters/netlink/rtnetlink.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import type { ObservedBridgeState } from './core/container-observations.ts'

// Netlink attribute types from linux/if_link.h.
const portDataAttribute = 5
const hairpinModeAttribute = 4

export class BridgePortConfigurator {
  readonly #socket: NetlinkRequestSocket
  readonly #reader: BridgePortReader
  readonly #bridgeName: string
  readonly #leases: () => readonly Lease[]
  /** The ports on which hairpin mode has been enabled. */
  #hairpinPorts = new Set<number>()
  /**
   * The MAC addresses of Docker containers that have a lease but have not been seen on the bridge. This happens after
   * a power cut, which ends the containers without releasing their leases.
   */
  #absentMacs: readonly string[]

  constructor(
    socket: NetlinkRequestSocket,
    { config, agentControl, clock, kernel }: DaemonContext,
  ) {
    this.#socket = socket
    this.#reader = new BridgePortReader(socket, { clock, knownLinks: kernel.knownLinks })
    this.#bridgeName = config.bridge
    this.#leases = () => agentControl.view().ipam.leases()
    const described = this.#leases().filter(
      ({ attachment, workload }) => attachment.door === 'docker' && workload,
    )
    this.#absentMacs = described.map(({ mac }) => mac).filter(Boolean)
  }

  /**
   * Reads the bridge, and enables hairpin mode on the ports of the containers in `backendMacs`. A container that
   * connects to its own service may be picked as the backend. The bridge must then send the packet back out of the
   * same port, which requires hairpin mode.
   */
  async readAndEnableHairpin(backendMacs: readonly string[]): Promise<ObservedBridgeState> {
    const leased = new Set(this.#leases().map(({ mac }) => mac))
    const { bridge, macs } = await this.#reader.read({
      bridge: this.#bridgeName,
      isSafeToCache: (_, mac) => leased.has(mac),
      expectedMacs: backendMacs.filter((mac) => mac !== ''),
    })
    const present = new Set(this.#absentMacs.length > 0 ? macs.values() : [])
    this.#absentMacs = this.#absentMacs.filter((mac) => !present.has(mac))
    const backendMacSet = new Set(backendMacs)
    const wanted = [...macs.keys()].filter((ifindex) => backendMacSet.has(macs.get(ifindex) ?? ''))
    // Ignore errors, because a port may have been removed in the meantime.
    await this.#socket.requestEach(
      wanted.filter((ifindex) => !this.#hairpinPorts.has(ifindex)),
      writeHairpin,
    )
    this.#hairpinPorts = new Set(wanted)
    return { mac: bridge ? formatMac(bridge.mac) : '', absent: this.#absentMacs }
  }
}

function writeHairpin(writer: MessageWriter, ifindex: number): void {
  writer.begin(messageType.newLink)
  writer.header('any', ifindex, 0, 0)
  writer.attributeNested(linkAttribute.linkInfo, () =>
    writer.attributeNested(portDataAttribute, () =>
      writer.attributeBytes(hairpinModeAttribute, Uint8Array.of(1)),
    ),
  )
}
