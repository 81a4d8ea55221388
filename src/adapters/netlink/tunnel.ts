/**
 * Manages the VXLAN interface that wraps packets for hosts behind routers. The routes contain the tunnel's addresses.
 */

import type { TunnelState } from '../../core/host/resources.ts'
import { reasonOf } from '../../ports/thrown.ts'
import {
  type LinkFacts,
  writeLinkChange,
  writeLinkRemoval,
  writeTunnelDevice,
} from './link-message.ts'
import type { Reader } from './reader.ts'
import type { RequestSocket } from './socket.ts'

/** Bytes around a packet: IP, UDP and VXLAN-GPE headers, and 14 that the kernel reserves for an Ethernet header. */
const overhead = { ipv4: 50, ipv6: 70 } as const
const usualMtu = 1_500

/** `uplink`: index of the interface that wrapped packets leave through. */
export async function configureTunnel(
  { socket, reader, uplink }: { socket: RequestSocket; reader: Reader; uplink: number },
  name: string,
  wanted: TunnelState | undefined,
): Promise<string> {
  try {
    let links = await reader.links()
    const found = links.find((link) => link.name === name)
    if (found && found.kind !== 'vxlan') return wanted ? `${name} exists and is no tunnel` : ''
    if (found && found.udpPort !== wanted?.port) {
      const { ifindex } = found
      await socket.perform(`cannot remove ${name}`, (writer, seq) =>
        writeLinkRemoval(writer, { ifindex, seq }),
      )
    }
    if (!wanted) return ''
    const { port, isOverIpv6 } = wanted
    if (found?.udpPort !== port) {
      await socket.perform(`cannot create ${name}`, (writer, seq) =>
        writeTunnelDevice(writer, { name, port, seq }),
      )
      links = await reader.links()
    }
    const device = links.find((link) => link.name === name)
    if (!device) return `${name} vanished`
    const mtu = mtuOf(links, uplink) - (isOverIpv6 ? overhead.ipv6 : overhead.ipv4)
    if (device.up && device.mtu === mtu) return ''
    await socket.perform(`cannot set ${name} up, for UDP port ${port}`, (writer, seq) =>
      writeLinkChange(writer, { up: true, mtu }, { ifindex: device.ifindex, seq }),
    )
    return ''
  } catch (thrown) {
    return reasonOf(thrown)
  }
}

const mtuOf = (links: readonly LinkFacts[], ifindex: number): number =>
  links.find((link) => link.ifindex === ifindex)?.mtu || usualMtu
