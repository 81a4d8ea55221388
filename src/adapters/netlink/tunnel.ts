/**
 * Manages the VXLAN interface that wraps packets for hosts behind routers. The routes contain the tunnel's addresses.
 */

import type { Address } from '../../core/ip/address.ts'
import { bitsOf } from '../../core/ip/address.ts'
import type { TunnelState } from '../../core/kernel/resources.ts'
import type { Link } from '../../core/kernel/route.ts'
import { tunnelDevice } from '../../core/text/device-names.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { writeAddress } from './address-message.ts'
import { writeLinkChange, writeLinkRemoval, writeTunnelDevice } from './link-message.ts'
import type { Reader } from './reader.ts'
import { writeBroadcastRemoval } from './route-message.ts'
import type { RequestSocket } from './socket.ts'

export interface Netlink {
  readonly socket: RequestSocket
  readonly reader: Reader
  readonly protocol: number
}

export async function configureTunnel(
  netlink: Netlink,
  wanted: TunnelState | undefined,
): Promise<string> {
  const { socket, reader, protocol } = netlink
  const name = tunnelDevice(protocol)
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
    const { port } = wanted
    if (found?.udpPort !== port) {
      await socket.perform(`cannot create ${name}`, (writer, seq) =>
        writeTunnelDevice(writer, { name, port, seq }),
      )
      links = await reader.links()
    }
    const device = links.find((link) => link.name === name)
    if (!device) return `${name} vanished`
    await bringUp(netlink, device, wanted)
    return ''
  } catch (thrown) {
    return reasonOf(thrown)
  }
}

/** Gives a VXLAN or WireGuard device its MTU and addresses. A taken port shows only here. */
export async function bringUp(netlink: Netlink, device: Link, wanted: TunnelState): Promise<void> {
  const { name, ifindex } = device
  const { port, mtu } = wanted
  if (!device.up || device.mtu !== mtu) {
    await netlink.socket.perform(`cannot set ${name} up, for UDP port ${port}`, (writer, seq) =>
      writeLinkChange(writer, { up: true, mtu }, { ifindex, seq }),
    )
  }
  await readdress(netlink, ifindex, wanted)
}

/** New addresses come first, because a link that loses its last IPv4 address also loses all its routes. */
async function readdress(
  { socket, reader, protocol }: Netlink,
  ifindex: number,
  { gateways, trialAddresses }: TunnelState,
): Promise<void> {
  const held = (await reader.addresses()).flatMap(({ address, ...one }) =>
    one.ifindex === ifindex && one.length === bitsOf(address.family) ? address : [],
  )
  const write = (action: 'add' | 'remove', address: Address): Promise<void> => {
    const { family, value, text } = address
    const role = gateways.includes(address) ? 'source' : 'hidden'
    return socket.perform(`cannot ${action} address ${text}`, (writer, seq) =>
      writeAddress(writer, action, {
        family,
        value,
        length: bitsOf(family),
        ifindex,
        protocol,
        seq,
        role,
      }),
    )
  }
  const wanted = [...gateways, ...trialAddresses]
  const lacks = (all: readonly Address[], { text }: Address) =>
    !all.some((one) => one.text === text)
  for (const address of wanted) if (lacks(held, address)) await write('add', address)
  // Before 5.14, Linux makes the first address of the bridge's subnet a broadcast address, which nothing can send from.
  // Later versions answer that there is no such route.
  for (const address of trialAddresses.filter(({ family }) => family === 4)) {
    await socket.ask(
      1,
      (writer, seq) => writeBroadcastRemoval(writer, address, seq),
      () => undefined,
    )
  }
  for (const address of held) if (lacks(wanted, address)) await write('remove', address)
}
