/** Finds this host's containers that belong to services, and judges which of them are ready. */

import { containerKey, type Lease } from '../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { Problem } from '../../../core/note.ts'
import { mayServe } from '../../offers.ts'
import { type Labels, parseLabels, serviceOf, unknownLabelOf } from './labels.ts'
import { type Container, serviceLengthMax } from './listing.ts'

export interface OwnContainer extends Container {
  readonly service: string
  readonly labels: Labels
  readonly leases: readonly Lease[]
}

export interface Check {
  /** Differs for each lease of the address. */
  readonly key: string
  readonly address: Address
  readonly port: number
}

export interface Findings {
  readonly pools: readonly Prefix[]
  /** Network policy is on. It reports unknown labels, and holds reused addresses back. */
  readonly isolates: boolean
  isOpen(lease: Lease, port: number): boolean
  /** The lease has outlived its container, as in a power cut. */
  isAbandoned(lease: Lease): boolean
}

/** The oldest container comes first. */
export function ownContainers(
  leases: readonly Lease[],
  findings: Findings,
): { containers: OwnContainer[]; problems: Problem[] } {
  const containers: OwnContainer[] = []
  const problems: Problem[] = []
  const labelled = leases.filter(
    ({ workload }) => mayServe(workload) && workload?.state !== 'one-off',
  )
  for (const all of Map.groupBy(labelled.toSorted(byAge), containerKey).values()) {
    const [{ workload = {}, naming, address }] = all as [Lease]
    const name = naming?.names[0] ?? address.text
    const wrong = (mistake: string) =>
      problems.push({ code: 'service-label-wrong', container: name, mistake })
    const [labels, service] = [parseLabels(workload, findings.pools), serviceOf(workload)]
    const unknown = findings.isolates ? undefined : unknownLabelOf(workload)
    if (unknown) wrong(unknown)
    else if (typeof labels === 'string') wrong(labels)
    else if (labels && (service === '' || service.length > serviceLengthMax))
      wrong(
        `starling.address needs a name for the service: give the container ${service ? 'a shorter one' : 'one'}`,
      )
    else if (labels) {
      const backends = all
        .toSorted((a, b) => a.address.family - b.address.family)
        .map((lease) => ({ address: lease.address, unready: whyUnready(lease, labels, findings) }))
      containers.push({ name, service, labels, leases: all, backends })
    }
  }
  return { containers, problems }
}

export const readyAddresses = (containers: readonly Container[], family: Family): Address[] =>
  containers
    .flatMap(({ backends }) => backends)
    .flatMap(({ address, unready }) => (address.family === family && !unready ? address : []))

export const checkOf = ({ address, sinceMs }: Lease, port: number): Check => ({
  key: `${address.text} ${sinceMs} ${port}`,
  address,
  port,
})

/** Pairs each address on another network with the container's own. */
export const sidesOf = (
  leases: readonly Lease[],
  { isolates }: Pick<Findings, 'isolates'>,
): [Address, Address][] =>
  leases.flatMap(({ address, workload, former, port }) =>
    // Until then, network policy does not keep others from sending with that address.
    (isolates && (former || !port) ? [] : (workload?.sideAddresses ?? []))
      .flatMap((text) => parseAddress(text) ?? [])
      .filter(({ family }) => family === address.family)
      .map((side): [Address, Address] => [side, address]),
  )

function whyUnready(lease: Lease, { check }: Labels, findings: Findings): string {
  if (findings.isAbandoned(lease)) return 'ended'
  if (lease.workload?.state) return lease.workload.state
  if (findings.isolates && lease.former) return 'reused'
  const isOpen = check === 0 || findings.isOpen(lease, check)
  return isOpen ? '' : `port-${check}`
}

const byAge = (a: Lease, b: Lease): number => a.sinceMs - b.sinceMs
