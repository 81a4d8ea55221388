/** Docker's running containers, with their addresses and names on each network. */

import type { Address } from '../../core/ip/address.ts'
import { memoized } from '../../core/step/memoized.ts'
import type { DockerContainer } from '../offers.ts'
import type { DockerEndpoint, InspectedContainer } from './docker-client.ts'

export interface ContainerIndexDeps {
  /** Returns an endpoint's address if the endpoint is on starling's network. */
  leasedAddressOf(endpoint: DockerEndpoint): Address | undefined
  onChange(): void
}

export class ContainerIndex {
  readonly #deps: ContainerIndexDeps
  readonly #containers = new Map<string, InspectedContainer>()
  #all: readonly DockerContainer[] | undefined

  constructor(deps: ContainerIndexDeps) {
    this.#deps = deps
  }

  get all(): readonly DockerContainer[] {
    this.#all ??= Array.from(this.#containers.values(), this.#describe)
    return this.#all
  }

  byId(id: string): InspectedContainer | undefined {
    return this.#containers.get(id)
  }

  set(container: InspectedContainer): void {
    const endpoints = container.endpoints.filter(({ addresses }) => addresses.some(Boolean))
    if (endpoints.length > 0) this.#containers.set(container.id, { ...container, endpoints })
    else this.#containers.delete(container.id)
    this.#announceChange()
  }

  /** Removes a container's endpoint on a network, and returns the updated container. */
  disconnect(id: string, network: string): InspectedContainer | undefined {
    const container = this.#containers.get(id)
    if (!container) return undefined
    const endpoints = container.endpoints.filter((each) => each.network !== network)
    this.set({ ...container, endpoints })
    return this.#containers.get(id)
  }

  remove(id: string): void {
    if (this.#containers.delete(id)) this.#announceChange()
  }

  keepOnly(ids: readonly string[]): void {
    const kept = new Set(ids)
    for (const id of this.#containers.keys()) if (!kept.has(id)) this.#containers.delete(id)
    this.#announceChange()
  }

  #announceChange(): void {
    this.#all = undefined
    this.#deps.onChange()
  }

  readonly #describe = memoized(({ name, endpoints, resolvers }: InspectedContainer) => {
    const leased = endpoints.map(this.#deps.leasedAddressOf)
    return {
      name,
      leased: leased.find(Boolean)?.text,
      resolvers,
      endpoints: endpoints.map(({ networkName, addresses, aliases }, at) => {
        const hasNames = !leased[at] && networkName !== 'bridge'
        const names = hasNames ? [name, ...aliases].map((each) => each.toLowerCase()) : []
        const network = hasNames ? networkName : ''
        return { network, addresses: addresses.filter(Boolean), names: [...new Set(names)] }
      }),
    }
  })
}
