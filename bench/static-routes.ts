/** Connects containers as an operator would by hand: a bridge, a route or a VXLAN device for each host, and two rules. */

import type { LabHost } from '../simulations/lab/host.ts'
import {
  addContainer,
  type DualStackContainer,
  type Family,
  families,
  runScript,
} from './docker-stand-in.ts'
import { type ByHost, endpointOf } from './packets.ts'

/** Returns one container on each host. Only the first host has routes to both others. */
export async function buildStaticRoutes(
  hosts: ByHost<LabHost>,
): Promise<ByHost<DualStackContainer>> {
  const first = { host: hosts.first, number: 1 }
  const near = { host: hosts.near, number: 2 }
  const far = { host: hosts.far, number: 3 }
  const containers = {
    first: await attach(first),
    near: await attach(near),
    far: await attach(far),
  }
  await routeDirectly(first, near)
  await routeDirectly(near, first)
  await routeThroughVxlan(first, far)
  await routeThroughVxlan(far, first)
  return containers
}

interface NumberedHost {
  readonly host: LabHost
  readonly number: number
}

const networks = { 4: '10.9.0.0/16', 6: 'fd00:9::/32' } as const

const addressIn = ({ number }: NumberedHost, family: Family, last: number): string =>
  family === 4 ? `10.9.${number}.${last}` : `fd00:9:${number}::${last}`

const withLength = (host: NumberedHost, family: Family, last = 0): string =>
  `${addressIn(host, family, last)}/${family === 4 ? 24 : 64}`

const macOf = ({ number }: NumberedHost): string => `02:09:00:00:00:0${number}`

async function attach(own: NumberedHost): Promise<DualStackContainer> {
  const { namespace } = own.host
  const lines = families.flatMap((v) => {
    const iptables = v === 4 ? 'iptables' : 'ip6tables'
    return [
      `ip address add ${withLength(own, v, 1)} dev hand${v === 6 ? ' nodad' : ''}`,
      `${iptables} -I DOCKER-USER -s ${networks[v]} -j ACCEPT`,
      `${iptables} -t nat -A POSTROUTING -s ${withLength(own, v)} ! -d ${networks[v]} -j MASQUERADE`,
    ]
  })
  await runScript(
    namespace,
    `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
    ip link add hand up type bridge\n${lines.join('\n')}`,
  )
  const inside = `${namespace}-by-hand`
  const container = await addContainer({
    namespace: inside,
    outside: namespace,
    bridge: 'hand',
    addresses: { 4: withLength(own, 4, 2), 6: withLength(own, 6, 2) },
    linkOptions: 'mtu 1450',
  })
  for (const v of families)
    await runScript(inside, `ip route add default via ${addressIn(own, v, 1)}`)
  return container
}

async function routeDirectly(own: NumberedHost, peer: NumberedHost): Promise<void> {
  for (const v of families) {
    const { address } = await endpointOf(peer.host, v)
    await own.host.ip(`route add ${withLength(peer, v)} via ${address}`)
  }
}

async function routeThroughVxlan(own: NumberedHost, peer: NumberedHost): Promise<void> {
  const { address } = await endpointOf(peer.host, 4)
  await own.host.ip(
    `link add far up address ${macOf(own)} type vxlan id 9 dstport 8472 remote ${address}`,
  )
  for (const v of families) {
    const gateway = addressIn(peer, v, 1)
    await own.host.ip(`neighbour add ${gateway} lladdr ${macOf(peer)} dev far`)
    await own.host.ip(`route add ${withLength(peer, v)} via ${gateway} dev far onlink`)
  }
}
