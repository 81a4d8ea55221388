/**
 * Reads which containers are on the bridge, and enables hairpin mode so that a service's containers can reach
 * themselves.
 */

import type { MessageWriter } from '../../adapters/netlink/message.ts'
import { BridgePortReader, formatMac } from '../../adapters/netlink/port-reader.ts'
import { linkAttribute, messageType } from '../../adapters/netlink/rtnetlink.ts'
import type { NetlinkRequestSocket } from '../../adapters/netlink/socket.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import type { ObservedBridgeState } from './core/container-observations.ts'

// Netlink attribute types from linux/if_link.h.
const portData = 5
const hairpinMode = 4

export class BridgePortsForServices {
  readonly #socket: NetlinkRequestSocket
  readonly #reader: BridgePortReader
  readonly #name: string
  readonly #leases: () => readonly Lease[]
  /** The ports on which hairpin mode has been enabled. */
  #hairpins = new Set<number>()
  /**
   * The MAC addresses of Docker containers that have a lease but have not been seen on the bridge. This happens after
   * a power cut, which ends the containers without releasing their leases.
   */
  #absent: readonly string[]

  constructor(socket: NetlinkRequestSocket, { config, operator, clock, kernel }: DaemonContext) {
    this.#socket = socket
    this.#reader = new BridgePortReader(socket, { clock, knownLinks: kernel.knownLinks })
    this.#name = config.bridge
    this.#leases = () => operator.view().ipam.leases()
    const described = this.#leases().filter(
      ({ attachment, workload }) => attachment.door === 'docker' && workload,
    )
    this.#absent = described.map(({ mac }) => mac).filter(Boolean)
  }

  /**
   * Reads the bridge, and enables hairpin mode on the ports of the containers in `serving`. A container that connects
   * to its own service may be picked as the backend. The bridge must then send the packet back out of the same port,
   * which requires hairpin mode.
   */
  async read(serving: readonly string[]): Promise<ObservedBridgeState> {
    const leased = new Set(this.#leases().map(({ mac }) => mac))
    const { bridge, macs } = await this.#reader.read({
      bridge: this.#name,
      isSettled: (_, mac) => leased.has(mac),
      expectedMacs: serving.filter((mac) => mac !== ''),
    })
    const present = new Set(this.#absent.length > 0 ? macs.values() : [])
    this.#absent = this.#absent.filter((mac) => !present.has(mac))
    const isServing = new Set(serving)
    const wanted = [...macs.keys()].filter((ifindex) => isServing.has(macs.get(ifindex) ?? ''))
    // Ignore errors, because a port may have been removed in the meantime.
    await this.#socket.requestEach(
      wanted.filter((ifindex) => !this.#hairpins.has(ifindex)),
      writeHairpin,
    )
    this.#hairpins = new Set(wanted)
    return { mac: bridge ? formatMac(bridge.mac) : '', absent: this.#absent }
  }
}

function writeHairpin(writer: MessageWriter, ifindex: number): void {
  writer.begin(messageType.newLink)
  writer.header('any', ifindex, 0, 0)
  writer.attributeNested(linkAttribute.linkInfo, () =>
    writer.attributeNested(portData, () => writer.attributeBytes(hairpinMode, Uint8Array.of(1))),
  )
}
