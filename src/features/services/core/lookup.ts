/** Looks up services by DNS name or address, for the resolver and the API. */

import type { Address } from '../../../core/ip/address.ts'
import type { ServiceDnsAnswer, ServicesView, ServiceView } from '../../offers.ts'
import type { ServiceBackends } from './backends.ts'
import type { ServiceDirectory } from './directory.ts'
import { dnsNameOf } from './labels.ts'
import type { ServiceNameResolver } from './service-name-resolver.ts'
import type { ServiceViewBuilder } from './service-view-builder.ts'

interface ServiceLookupDeps {
  readonly directory: ServiceDirectory
  readonly backends: ServiceBackends
  readonly names: ServiceNameResolver
  readonly views: ServiceViewBuilder
}

export class ServiceLookup implements ServicesView {
  readonly #deps: ServiceLookupDeps
  #revision = 1

  constructor(deps: ServiceLookupDeps) {
    this.#deps = deps
  }

  get revision(): number {
    return this.#revision
  }

  get size(): number {
    return this.#deps.directory.size
  }

  /** Increments the revision, which tells callers to discard their cached service lookups. */
  invalidate(): void {
    this.#revision += 1
  }

  addressesOf(name: string): Address[] {
    return this.#deps.backends
      .findByDnsName(name)
      .flatMap(({ claims }) => claims.map(({ address }) => address))
  }

  answerFor(name: string, turn: number): ServiceDnsAnswer | undefined {
    return this.#deps.names.answerFor(name, turn)
  }

  nameOf(address: Address): string | undefined {
    const served = this.#deps.backends.at(address)
    return (served && dnsNameOf(served.service)) || undefined
  }

  *all(): Generator<ServiceView> {
    for (const service of this.#deps.directory.all()) yield this.#deps.views.build(service)
  }
}
