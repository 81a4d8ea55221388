/** Follows the containers with shared labels that use the network of the host or of another container. */

import type { Workload } from '../../core/addresses/workload.ts'
import type { Address } from '../../core/ip/address.ts'
import type { Borrower } from '../offers.ts'
import type { InspectedContainer } from './docker-client.ts'
import type { WorkloadLabels } from './workload.ts'

export interface BorrowersDeps {
  describe(container: InspectedContainer, labelled: WorkloadLabels): Workload
  leasedAddressesOf(id: string): readonly Address[]
  onChange(borrowers: readonly Borrower[]): void
}

export const borrowsNetwork = ({
  networkOwner,
  endpoints,
}: Pick<InspectedContainer, 'networkOwner' | 'endpoints'>): boolean =>
  networkOwner !== '' || endpoints.some(({ networkName }) => networkName === 'host')

export class Borrowers {
  readonly #deps: BorrowersDeps
  /** Also has those without selected labels, because another container may use the network through them. */
  readonly #byId = new Map<string, { container: InspectedContainer; labelled: WorkloadLabels }>()
  #reported: string | undefined
  /** A partial list would take the other containers' sites down. */
  #isListing = true

  constructor(deps: BorrowersDeps) {
    this.#deps = deps
  }

  byId(id: string): InspectedContainer | undefined {
    return this.#byId.get(id)?.container
  }

  set(container: InspectedContainer, labelled: WorkloadLabels): void {
    this.#byId.set(container.id, { container, labelled })
    this.report()
  }

  changeState(id: string, state: Partial<InspectedContainer>): void {
    const known = this.#byId.get(id)
    if (known) this.set({ ...known.container, ...state }, known.labelled)
  }

  delete(id: string): void {
    if (this.#byId.delete(id)) this.report()
  }

  /** Called once all running containers, whose ids these are, have been inspected. */
  handleListed(ids: readonly string[]): void {
    for (const id of this.#byId.keys()) if (!ids.includes(id)) this.#byId.delete(id)
    this.#isListing = false
    this.report()
  }

  report(): void {
    if (this.#isListing) return
    const all = [...this.#byId.values()]
      .filter(({ labelled }) => labelled.sharedLabels ?? labelled.unsharedLabelKeys)
      .map(({ container, labelled }) => ({
        workload: this.#deps.describe(container, labelled),
        addresses: this.#addressesOf(container),
      }))
    const text = JSON.stringify(all, (_, value) => value?.text ?? value)
    if (text !== this.#reported) this.#deps.onChange(all)
    this.#reported = text
  }

  #addressesOf({ networkOwner }: InspectedContainer): Borrower['addresses'] {
    if (networkOwner === '') return 'host'
    const owner = this.byId(networkOwner)
    return owner ? this.#addressesOf(owner) : this.#deps.leasedAddressesOf(networkOwner)
  }
}
