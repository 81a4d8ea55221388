/**
 * Decides whether a DNS name resolves to a service's address or directly to containers, since a service and a
 * container can have the same name.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { type Address, includesAddress } from '../../../core/ip/address.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { ServiceDnsAnswer } from '../../offers.ts'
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
   * Resolves a name such as `db.shop` to the first match in this order:
   * 1. a service that has containers;
   * 2. containers with the name;
   * 3. a service without containers;
   * 4. a lookalike service, which is literally named `db.shop` but is not the service `db` of the project `shop`.
   */
  answerFor(name: string, turn: number): ServiceDnsAnswer | undefined {
    const services = this.#backends.findByDnsName(name)
    if (services.length === 0) return undefined
    const genuine = services.filter((service) => !mimicsProjectService(service.name))
    const running = genuine.filter((service) => hasContainers(service))
    if (running.length > 0) return { addresses: addressesOf(running), takesPrecedence: true }
    const containers = this.#resolveNonMembers(services, name, turn)
    if (containers.length > 0) return { addresses: containers, takesPrecedence: false }
    return {
      addresses: addressesOf(genuine.length > 0 ? genuine : services),
      takesPrecedence: false,
    }
  }

  problems(containers: readonly LocalServiceContainer[]): Problem[] {
    if (!this.#base.featureViews.names) return []
    return containersMimickingProjects(containers).flatMap(
      ({ name: container, service }): Problem | [] => {
        const name = dnsNameOf(service)
        const services = this.#backends.findByDnsName(name)
        const isTaken =
          services.some((each) => !mimicsProjectService(each.name)) ||
          (services.length > 0 && this.#resolveNonMembers(services, name).length > 0)
        return isTaken ? { code: 'service-name-taken', container, name } : []
      },
    )
  }

  #resolveNonMembers(services: readonly Service[], name: string, turn = 0): Address[] {
    const members = services
      .flatMap(({ listings }) => listings)
      .flatMap(([, { containers }]) => containers)
      .flatMap(({ backends }) => backends.map(({ address }) => address))
    const named = this.#base.featureViews.names?.resolve({ name, project: '' }, turn) ?? []
    return named.filter((address) => !includesAddress(members, address))
  }
}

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
