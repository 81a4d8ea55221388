/** Builds the data path of Swarm's overlay by hand. The benchmark `swarm-by-hand` compares it with the real one. */

import type { LabHost } from '../simulations/lab/host.ts'
import { addNamespace, eth0AddressIn } from '../simulations/lab/iproute.ts'
import { addContainer, type DualStackContainer, runScript } from './docker-stand-in.ts'
import type { ByHost } from './packets.ts'

/** Swarm numbers its networks from 4096, so this one can run beside them. */
const networkId = 90

const mtu = 1450

/** Returns one container on each host. The lab removes them together with its hosts. */
export async function buildOverlay(hosts: ByHost<LabHost>): Promise<ByHost<DualStackContainer>> {
  const all = [hosts.first, hosts.near, hosts.far]
  return {
    first: await attach(hosts.first, all),
    near: await attach(hosts.near, all),
    far: await attach(hosts.far, all),
  }
}

/** The bridge and the VXLAN device have a namespace of their own. The device's socket stays on the host. */
async function attach(host: LabHost, all: readonly LabHost[]): Promise<DualStackContainer> {
  const overlay = `${host.namespace}-overlay`
  await addNamespace(overlay)
  await host.ip(
    `link add vxlan0 netns ${overlay} mtu ${mtu} type vxlan id ${networkId} dstport 4789 proxy l2miss l3miss`,
  )
  const lines = [
    'ip link add br0 up type bridge',
    'ip address add 10.99.0.254/24 dev br0',
    'ip link set vxlan0 master br0 up',
  ]
  for (const peer of all.filter((each) => each !== host)) {
    const { mac, four, six } = addressesOf(all.indexOf(peer))
    lines.push(
      `ip neighbour add ${four} lladdr ${mac} dev vxlan0`,
      `ip neighbour add ${six} lladdr ${mac} dev vxlan0`,
      `bridge fdb add ${mac} dev vxlan0 dst ${await eth0AddressIn(peer)} self`,
    )
  }
  await runScript(overlay, lines.join('\n'))
  const { mac, four, six } = addressesOf(all.indexOf(host))
  return addContainer({
    namespace: `${overlay}-container`,
    outside: overlay,
    bridge: 'br0',
    addresses: { 4: `${four}/24`, 6: `${six}/64` },
    linkOptions: `address ${mac} mtu ${mtu}`,
  })
}

const addressesOf = (index: number) => ({
  mac: `02:42:0a:63:00:0${index + 1}`,
  four: `10.99.0.${index + 1}`,
  six: `fd00:99::${index + 1}`,
})
