/**
 * Decides whether a DNS name resolves to a service's address or directly to containers, since a service and a
 * container can have the same name.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { type Address, includesAddress } from '../../../core/ip/address.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { ServiceDnsEntry } from '../../offers.ts'
import type { ServiceBackends } from './backends.ts'
import type { Service } from './directory.ts'
import { dnsNameOf } from './labels.ts'
import type { LocalServiceContainer } from './local-service-containers.ts'

export class ServiceNameResolver {
  readonly #base: Base
  readonly #backends: ServiceBackends

  constructor(base: Base, backends: ServiceBackends) {
    this.#base = base
    this.#backends = backends
  }

  /**
   * A name such as `db.shop` leads to the first match in this order:
   * 1. a service that has containers;
   * 2. containers with the name;
   * 3. a service without containers;
   * 4. a lookalike service, which is literally named `db.shop` but is not the service `db` of the project `shop`.
   */
  entryFor(name: string): ServiceDnsEntry {
    const services = this.#backends.findByDnsName(name)
    const genuine = services.filter((service) => !mimicsProjectService(service.name))
    const running = genuine.filter((service) => hasContainers(service))
    if (running.length > 0) return { name, addresses: addressesOf(running) }
    const addresses = addressesOf(genuine.length > 0 ? genuine : services)
    return { name, addresses, yieldsExcept: backendsOf(services) }
  }

  problems(containers: readonly LocalServiceContainer[]): Problem[] {
    if (!this.#base.featureViews.names) return []
    return containersMimickingProjects(containers).flatMap(
      ({ name: container, service }): Problem | [] => {
        const name = dnsNameOf(service)
        const services = this.#backends.findByDnsName(name)
        const isTaken =
          services.some((each) => !mimicsProjectService(each.name)) ||
          (services.length > 0 && this.#hasOtherContainers(services, name))
        return isTaken ? { code: 'service-name-taken', container, name } : []
      },
    )
  }

  #hasOtherContainers(services: readonly Service[], name: string): boolean {
    const backends = backendsOf(services)
    return [...(this.#base.featureViews.names?.all(name) ?? [])].some(({ addresses }) =>
      addresses.some((address) => !includesAddress(backends, address)),
    )
  }
}

const backendsOf = (services: readonly Service[]): Address[] =>
  services
    .flatMap(({ listings }) => listings)
    .flatMap(([, { containers }]) => containers)
    .flatMap(({ backends }) => backends.map(({ address }) => address))

/**
 * True for a service that has no project but has a dot in its name. For example, a service called `db.shop` could be
 * mistaken for the service `db` of the project `shop`.
 */
const mimicsProjectService = (service: string): boolean =>
  service.includes('.') && !service.includes('/')

const containersMimickingProjects = memoized((containers: readonly LocalServiceContainer[]) =>
  containers.filter(({ service }) => mimicsProjectService(service)),
)

const hasContainers = ({ listings }: Service): boolean =>
  listings.some(([, { containers }]) => containers.length > 0)

const addressesOf = (services: readonly Service[]): Address[] =>
  services.flatMap(({ claims }) => claims.map(({ address }) => address))
