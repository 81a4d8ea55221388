/**
 * Manages the VXLAN interface that tunnels packets to hosts behind routers. The tunnel endpoints are set on the routes,
 * not on the interface.
 */

import { type Address, addressBitLength, includesAddress } from '../../core/ip/address.ts'
import type { DesiredTunnelState } from '../../core/kernel/resources.ts'
import type { Link } from '../../core/kernel/route.ts'
import { tunnelDeviceName } from '../../core/text/device-names.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { LinkEditor } from './link-editor.ts'

export async function configureTunnel(
  editor: LinkEditor,
  wanted: DesiredTunnelState | undefined,
): Promise<string | undefined> {
  const name = tunnelDeviceName(editor.protocol)
  try {
    let links = await editor.links()
    const found = links.find((link) => link.name === name)
    if (found && found.kind !== 'vxlan')
      return wanted ? `${name} exists and is not a tunnel` : undefined
    if (found && found.udpPort !== wanted?.port) {
      await editor.write(`cannot remove ${name}`, { type: 'remove', ifindex: found.ifindex })
    }
    if (!wanted) return undefined
    const { port } = wanted
    if (found?.udpPort !== port) {
      await editor.write(`cannot create ${name}`, { type: 'vxlan', name, port })
      links = await editor.links()
    }
    const device = links.find((link) => link.name === name)
    if (!device) return `${name} vanished`
    await bringUpTunnelDevice(editor, device, wanted)
    return undefined
  } catch (thrown) {
    return errorMessageOf(thrown)
  }
}

/**
 * Brings a VXLAN or WireGuard device up, with its MTU and addresses. This is the step that fails if the UDP port is in
 * use.
 */
export async function bringUpTunnelDevice(
  editor: LinkEditor,
  device: Link,
  wanted: DesiredTunnelState,
): Promise<void> {
  const { name, ifindex } = device
  const { port, mtu } = wanted
  if (!device.up || device.mtu !== mtu) {
    await editor.write(`cannot set ${name} up, for UDP port ${port}`, {
      type: 'change',
      ifindex,
      change: { up: true, mtu },
    })
  }
  await updateDeviceAddresses(editor, ifindex, wanted)
}

/**
 * Updates the device's addresses. Adds before it removes, because a link that loses its last IPv4 address also loses
 * all its routes.
 */
async function updateDeviceAddresses(
  editor: LinkEditor,
  ifindex: number,
  { gateways, trialAddresses }: DesiredTunnelState,
): Promise<void> {
  const currentAddresses = (await editor.addresses()).flatMap(({ address, ...one }) =>
    one.ifindex === ifindex && one.length === addressBitLength(address.family) ? address : [],
  )
  const write = (action: 'add' | 'remove', address: Address): Promise<void> => {
    const role = gateways.includes(address) ? 'source' : 'hidden'
    return editor.write(`cannot ${action} address ${address.text}`, {
      type: 'address',
      action,
      ifindex,
      address,
      length: addressBitLength(address.family),
      role,
    })
  }
  const wanted = [...gateways, ...trialAddresses]
  for (const address of wanted)
    if (!includesAddress(currentAddresses, address)) await write('add', address)
  // Delete the broadcast route that Linux before 5.14 creates for a subnet's first address. The agent uses these first
  // addresses (`trialAddresses`) as the source of some probes.
  for (const address of trialAddresses.filter(({ family }) => family === 4)) {
    await editor.write('', { type: 'forget-broadcast', address })
  }
  for (const address of currentAddresses)
    if (!includesAddress(wanted, address)) await write('remove', address)
}
