/** Follows packets through simulated kernels, whether or not their agents run. */

import type { Address } from '../../src/core/ip/address.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import { holds } from '../../src/core/ip/prefix.ts'
import type { FakeKernel } from './kernel.ts'
import type { Violation } from './observed.ts'
import { linkMtu, pathMtu } from './underlay.ts'

/** A container of the host with this name. */
export interface Endpoint extends Socket {
  readonly name: string
  readonly subnet: Prefix
}

/** Checks that the containers of `host` exchange packets with those of `others`, and with the outside. */
export function traffic(host: Endpoint, others: Iterable<Endpoint>): Violation[] {
  const { kernel, subnet } = host
  const { masquerade, opening } = kernel.firewall
  const isCut = (other: Endpoint) => other !== host && !exchange(host, other)
  return [
    !kernel.has(gatewayOf(subnet)) && 'its containers have no gateway',
    !(kernel.forwards && opening) && 'it does not forward',
    !masquerade?.sources.some(({ text }) => text === subnet.text) && 'it does not masquerade',
    ...[...others].filter(isCut).map(({ name }) => `no packets pass to or from ${name}`),
  ].flatMap((what) => (what ? { checker: 'traffic', host: host.name, what } : []))
}

interface Socket {
  readonly kernel: FakeKernel
  readonly address: Address
}

export const exchange = (a: Socket, b: Socket): boolean => delivers(a, b) && delivers(b, a)

/** True if the packet reaches the other host and is let in. By default it is as large as its route allows. */
export function delivers(from: Socket, to: Socket, size?: number): boolean {
  const target = from.kernel.routeTo(to.address)
  if (target?.type !== 'via' && target?.type !== 'tunnel') return false
  const [here, there] = [from.kernel.conditions, to.kernel.conditions]
  // The kernel fragments what exceeds the route's MTU.
  const routeMtu = target.mtu ?? (target.type === 'via' ? linkMtu : 1_450)
  if (Math.min(size ?? routeMtu, routeMtu) > pathMtu(target, [here, there])) return false
  if (target.type === 'via') return to.kernel.has(target.nextHop) && !here.checksSources
  if (!to.kernel.has(target.far) || (there.blocksIpv4 && target.far.family === 4)) return false
  if (to.kernel.linkIndex('starling-x') === undefined) return false
  const { senders = [] } = to.kernel.firewall.guard ?? {}
  return senders.some(
    (one) => one.address.text === target.near.text && holds(one.prefix, from.address),
  )
}
