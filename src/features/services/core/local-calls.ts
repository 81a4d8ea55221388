/**
 * Finds the calls that must stay on this host. An isolated container always admits its own host and itself, while the
 * service's other containers may not. Whether such a call gets through must not depend on which container is drawn.
 */

import type { PortRange } from '../../../core/addresses/label-text.ts'
import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { Directory } from './directory.ts'
import { type OwnContainer, readyAddresses } from './own-containers.ts'

export interface LocalCall {
  readonly caller: Address | 'host'
  /** The service's address. */
  readonly address: Address
  /** The labels admit the caller on these ports, so all containers do. */
  readonly except: readonly PortRange[]
  readonly targets: readonly Address[]
}

export function localCallsOf(
  containers: readonly OwnContainer[],
  { base, directory }: { base: Base; directory: Directory },
): LocalCall[] {
  const { admittedPorts } = base.offered
  if (!admittedPorts) return []
  return [...Map.groupBy(containers, ({ service }) => service)].flatMap(([service, own]) =>
    (directory.get(service)?.claims ?? []).flatMap(({ address }) => {
      const isHere = ({ family }: Pick<Address, 'family'>) => family === address.family
      const targets = readyAddresses(own, address.family)
      const [server] = targets
      const subnet = base.kernel.subnets.find(isHere)
      if (!server || !subnet) return []
      const node = base.own.underlay.nextHops.find(isHere)
      const ofHost = admittedPorts({ server, peer: gatewayOf(subnet), node })
      const calls = targets.flatMap((self): LocalCall | [] => {
        const except = admittedPorts({ server: self, peer: self })
        return except === 'all' ? [] : { caller: self, address, except, targets: [self] }
      })
      if (ofHost !== 'all') calls.push({ caller: 'host', address, except: ofHost, targets })
      return calls
    }),
  )
}
