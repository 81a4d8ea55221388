/** The resource for the rules that lead containers' DNS queries to the agent, or past it while it is down. */

import { type Address, address, type Family } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Resources } from '../kernel/resources.ts'
import type { Context } from '../step/context.ts'
import { type FirewallWorld, firewallResource } from './firewall.ts'
import type { Resource } from './reconciler.ts'

/** The same on every host, so that one Compose file serves all: 169.254.83.53 and fd53:83::53. */
export const nameserver: Readonly<Record<Family, Address>> = {
  4: address(4, 0xa9fe_5335n),
  6: address(6, 0xfd53_0083_0000_0000_0000_0000_0000_0053n),
}

/** The agent's sockets have this port, which leaves port 53 to other programs. */
export const dnsListenPort = 7853

export class DnsRedirect {
  readonly resource: Resource<Resources['dnsRedirect']>
  /** The resolvers that get the queries while the agent is down, the best first. */
  fallbacks: readonly Address[] = []
  #isMissing = false

  constructor(context: Context, { router, subnets }: FirewallWorld) {
    const { dns, bridge } = context.config
    const table = firewallResource<Resources['dnsRedirect']>(context, 'dns', () => {
      if (!dns || router.mode === 'purged') return undefined
      const gateways = subnets().map(gatewayOf)
      return gateways.length > 0 ? { gateways, bridge, fallbacks: this.fallbacks } : 'undecided'
    })
    this.resource = {
      ...table,
      applied: (desired, outcome) => {
        const { error, isAbsent = false, isProgramMissing = false } = outcome
        if (error === '' || isAbsent || isProgramMissing) this.#isMissing = error !== ''
        table.applied?.(desired, outcome)
      },
    }
  }

  /** True if the rules are known to be missing, so that no query reaches the agent. */
  get isMissing(): boolean {
    return this.#isMissing
  }
}
