/** Reads which containers are on the bridge, and lets those of services call themselves. */

import type { MessageWriter } from '../../adapters/netlink/message.ts'
import { macText, peerMacs } from '../../adapters/netlink/peer-macs.ts'
import { dumpLinks } from '../../adapters/netlink/reader.ts'
import { linkAttribute, messageType } from '../../adapters/netlink/rtnetlink.ts'
import type { RequestSocket } from '../../adapters/netlink/socket.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import type { BridgeFacts } from './core/services.ts'

// From linux/if_link.h.
const portData = 5
const hairpinMode = 4

export class Bridge {
  readonly #socket: RequestSocket
  readonly #name: string
  /** The ports that have got hairpin mode. */
  #hairpins = new Set<number>()
  /** Docker's leases outlast a power cut, until dockerd runs again. */
  #absent: readonly string[]

  constructor(socket: RequestSocket, name: string, leases: readonly Lease[]) {
    this.#socket = socket
    this.#name = name
    const described = leases.filter(
      ({ attachment, workload }) => attachment.door === 'docker' && workload,
    )
    this.#absent = described.map(({ mac }) => mac).filter(Boolean)
  }

  /** With br_netfilter, a call from a container to itself must leave by the port where it came in. */
  async read(serving: readonly string[]): Promise<BridgeFacts> {
    const links = await dumpLinks(this.#socket)
    const bridge = links.find(({ name }) => name === this.#name)
    const ports = bridge ? links.filter(({ master }) => master === bridge.ifindex) : []
    const macs = await peerMacs(this.#socket, ports)
    const present = new Set(macs.values())
    this.#absent = this.#absent.filter((mac) => !present.has(mac))
    const wanted = [...macs].filter(([, mac]) => serving.includes(mac)).map(([ifindex]) => ifindex)
    // A port may have gone meanwhile, so errors do not count.
    await this.#socket.askEach(
      wanted.filter((ifindex) => !this.#hairpins.has(ifindex)),
      writeHairpin,
    )
    this.#hairpins = new Set(wanted)
    return { mac: bridge ? macText(bridge.mac) : '', absent: this.#absent }
  }
}

function writeHairpin(writer: MessageWriter, ifindex: number): void {
  writer.begin(messageType.newLink)
  writer.header('any', ifindex, 0, 0)
  writer.attributeNested(linkAttribute.linkInfo, () =>
    writer.attributeNested(portData, () => writer.attributeBytes(hairpinMode, Uint8Array.of(1))),
  )
}
