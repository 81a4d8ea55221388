/** Finds the containers whose Compose file gives them a resolver, which they must also get while the agent is down. */

import { declarationOf } from '../../core/addresses/declared-networks.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import type { DockerContainersView } from '../offers.ts'
import type { OwnResolver } from './core/table.ts'

export function findOwnResolvers(
  leases: readonly Lease[],
  docker: Pick<DockerContainersView, 'containerAt'>,
): OwnResolver[] {
  return leases.flatMap(({ workload, address: client, subnet }) => {
    if (!workload || !declarationOf(workload)?.hasOwnDns) return []
    // The first resolver is the agent.
    const [, text = ''] = docker.containerAt(client.text)?.resolvers ?? []
    const resolver = parseAddress(text)
    const isOnThisHost = /^127\.|^::1$/.test(text) || docker.containerAt(text) !== undefined
    // A redirected query would not get there. The gateway's closed port makes Docker ask that resolver itself.
    if (resolver?.family !== client.family || isOnThisHost)
      return { client, resolver: gatewayOf(subnet) }
    return { client, resolver }
  })
}
