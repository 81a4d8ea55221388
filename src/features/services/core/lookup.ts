/** Looks up services by DNS name, for the resolver and the API. */

import type { Address } from '../../../core/ip/address.ts'
import type { ServiceDnsEntry, ServicesView, ServiceView } from '../../offers.ts'
import type { ServiceBackends } from './backends.ts'
import type { ServiceDirectory } from './directory.ts'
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

  readonly dnsEntries = (): ServiceDnsEntry[] | undefined => {
    if (this.#deps.directory.hasStaleServices) return undefined
    return Array.from(this.#deps.backends.dnsNames, (name) => this.#deps.names.entryFor(name))
  };

  *all(): Generator<ServiceView> {
    for (const service of this.#deps.directory.all()) yield this.#deps.views.build(service)
  }
}
