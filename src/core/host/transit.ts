/** The resource that keeps a host with Docker from routing for strangers, although starling has switched forwarding on. */

import type { Transit } from '../kernel/resources.ts'
import type { Context } from '../step/context.ts'
import { type FirewallWorld, firewallResource, relayOf } from './firewall.ts'
import type { ForwardingSwitch } from './forwarding.ts'
import type { Resource } from './reconciler.ts'

export function transitResource(
  context: Context,
  { router, subnets, extras }: FirewallWorld,
  forwarding: ForwardingSwitch,
): Resource<Transit> {
  const { bridge, firewall } = context.config
  const pools = context.config.pools.map(({ prefix }) => prefix)
  const relay = relayOf(context)
  const opens = firewall?.opens === true
  return firewallResource<Transit>(context, 'transit', () => {
    if (!forwarding.links) return 'undecided'
    const { switchedOn } = forwarding
    if (router.mode === 'purged') return { pools, switchedOn, traffic: undefined }
    const traffic = { bridge, relay, opens, subnets: subnets(), announced: extras() }
    return { pools, switchedOn, traffic }
  })
}
