/**
 * Finds the calls that must stay on this host. An isolated container always admits its own host and itself, while the
 * service's other containers may not. Whether such a call gets through must not depend on which container is drawn.
 */

import type { PortRange } from '../../../core/addresses/label-text.ts'
import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import { isEqual } from '../../../core/step/equal.ts'
import { gathered } from '../../../core/step/memoized.ts'
import type { Directory, Service } from './directory.ts'
import { type OwnContainer, readyAddresses } from './own-containers.ts'

export interface LocalCall {
  readonly caller: Address | 'host'
  /** The service's address. */
  readonly address: Address
  /** The labels admit the caller on these ports, so all containers do. */
  readonly except: readonly PortRange[]
  readonly targets: readonly Address[]
}

interface Known {
  readonly service: Service | undefined
  readonly containers: readonly OwnContainer[]
  readonly calls: readonly LocalCall[]
}

export class LocalCalls {
  readonly #base: Base
  readonly #directory: Directory
  /** By the first container of each service. */
  #known = new WeakMap<OwnContainer, Known>()
  #hostText = ''

  constructor(base: Base, directory: Directory) {
    this.#base = base
    this.#directory = directory
  }

  /** Called when containers may admit other callers although they have not changed. */
  forget(): void {
    this.#known = new WeakMap()
  }

  of(byService: ReadonlyMap<string, readonly OwnContainer[]>): LocalCall[] {
    const { offered, kernel, own } = this.#base
    if (!offered.admittedPorts) return []
    const hostText = [...kernel.subnets, ...own.underlay.nextHops].map(({ text }) => text).join()
    if (hostText !== this.#hostText) this.forget()
    this.#hostText = hostText
    return gathered(byService, ([name, containers]) => {
      const [first] = containers
      const service = this.#directory.get(name)
      const known = first && this.#known.get(first)
      if (known && known.service === service && isEqual(known.containers, containers))
        return known.calls
      const calls = (service?.claims ?? []).flatMap(({ address }) =>
        this.#callsTo(address, readyAddresses(containers, address.family)),
      )
      if (first) this.#known.set(first, { service, containers, calls })
      return calls
    })
  }

  #callsTo(address: Address, targets: readonly Address[]): LocalCall[] {
    const { offered, kernel, own } = this.#base
    const { admittedPorts } = offered
    const isHere = ({ family }: Pick<Address, 'family'>) => family === address.family
    const [server] = targets
    const subnet = kernel.subnets.find(isHere)
    if (!admittedPorts || !server || !subnet) return []
    const node = own.underlay.nextHops.find(isHere)
    const ofHost = admittedPorts({ server, peer: gatewayOf(subnet), node })
    const calls = targets.flatMap((self): LocalCall | [] => {
      const except = admittedPorts({ server: self, peer: self })
      return except === 'all' ? [] : { caller: self, address, except, targets: [self] }
    })
    if (ofHost !== 'all') calls.push({ caller: 'host', address, except: ofHost, targets })
    return calls
  }
}
