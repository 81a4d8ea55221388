/** Indexes Docker's running containers by their addresses, and by their names on each network. */

import { clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import type { DockerContainerView } from '../offers.ts'
import type { DockerEndpoint, InspectedContainer } from './docker-client.ts'

const clusterNameserverAddresses = [
  clusterNameserverByFamily[4].text,
  clusterNameserverByFamily[6].text,
]

interface LookupTables {
  readonly byAddress: Map<string, DockerContainerView>
  /** Container addresses by network and name. The key is the network's id, a space and the name. */
  readonly byName: Map<string, Address[]>
}

export class ContainerIndex {
  readonly #leasedAddressOf: (endpoint: DockerEndpoint) => Address | undefined
  readonly #containers = new Map<string, InspectedContainer>()
  /**
   * The lookup tables over `#containers`. They are discarded when a container changes, and rebuilt at the next lookup.
   */
  #tables: LookupTables | undefined
  #revision = 0

  /** `leasedAddressOf` returns an endpoint's address if the endpoint is on starling's network. */
  constructor(leasedAddressOf: (endpoint: DockerEndpoint) => Address | undefined) {
    this.#leasedAddressOf = leasedAddressOf
  }

  get revision(): number {
    return this.#revision
  }

  at(address: string): DockerContainerView | undefined {
    this.#tables ??= this.#buildTables()
    return this.#tables.byAddress.get(address)
  }

  byId(id: string): InspectedContainer | undefined {
    return this.#containers.get(id)
  }

  otherAddresses(): Address[] {
    return [...this.#containers.values()]
      .filter(({ resolvers }) =>
        resolvers.some((text) => clusterNameserverAddresses.includes(text)),
      )
      .flatMap(({ endpoints }) => endpoints.filter((each) => !this.#leasedAddressOf(each)))
      .flatMap(addressesOf)
  }

  set(container: InspectedContainer): void {
    const endpoints = container.endpoints.filter((each) => addressesOf(each).length > 0)
    if (endpoints.length > 0) this.#containers.set(container.id, { ...container, endpoints })
    else this.#containers.delete(container.id)
    this.#invalidateTables()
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
    if (this.#containers.delete(id)) this.#invalidateTables()
  }

  keepOnly(ids: readonly string[]): void {
    const kept = new Set(ids)
    for (const id of this.#containers.keys()) if (!kept.has(id)) this.#containers.delete(id)
    this.#invalidateTables()
  }

  #invalidateTables(): void {
    this.#tables = undefined
    this.#revision += 1
  }

  #buildTables(): LookupTables {
    const { byAddress, byName }: LookupTables = { byAddress: new Map(), byName: new Map() }
    for (const { name, endpoints, resolvers } of this.#containers.values()) {
      // Docker resolves no names on its default network.
      const named = endpoints.filter(({ networkName }) => networkName !== 'bridge')
      for (const endpoint of named) {
        for (const each of new Set([name, ...endpoint.aliases].map((one) => one.toLowerCase()))) {
          const key = `${endpoint.network} ${each}`
          byName.set(key, [...(byName.get(key) ?? []), ...addressesOf(endpoint)])
        }
      }
      const ours = named.find(this.#leasedAddressOf)
      const others = named.filter((each) => each !== ours)
      const container: DockerContainerView = {
        leased: endpoints.map(this.#leasedAddressOf).find(Boolean),
        resolvers,
        resolve: (query, only) =>
          others
            .filter(({ networkName }) => only === undefined || networkName === only)
            .map(({ network }) => byName.get(`${network} ${query}`))
            .find(Boolean) ?? [],
        hasNeighbour: (query) => byName.has(`${ours?.network} ${query}`),
      }
      for (const { text } of endpoints.flatMap(addressesOf)) byAddress.set(text, container)
    }
    return { byAddress, byName }
  }
}

const addressesOf = ({ addresses }: DockerEndpoint): Address[] =>
  addresses.flatMap((text) => parseAddress(text) ?? [])
