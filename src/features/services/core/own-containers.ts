/** Finds this host's containers that belong to services, and determines which of them are ready. */

import { type ContainerLeases, type Lease, oldestFirst } from '../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { Problem } from '../../../core/note.ts'
import { isEqual } from '../../../core/step/equal.ts'
import { gathered, memoized } from '../../../core/step/memoized.ts'
import { mayServe } from '../../offers.ts'
import { type Labels, parseLabels, serviceOf, unknownLabelOf } from './labels.ts'
import { type Container, serviceLengthMax } from './listing.ts'

export interface OwnContainer extends Container {
  readonly service: string
  readonly labels: Labels
  readonly leases: readonly Lease[]
}

export interface Check {
  /** Identifies the check. A new lease of the same address gets a new key. */
  readonly key: string
  readonly address: Address
  readonly port: number
}

export interface ContainerSettings {
  readonly pools: readonly Prefix[]
  /**
   * True if network policy is enabled. That feature then reports unknown labels, and temporarily blocks reused
   * addresses.
   */
  readonly isolates: boolean
}

export interface Findings {
  isOpen(lease: Lease, port: number): boolean
  /** The lease has outlived its container, as in a power cut. */
  isAbandoned(lease: Lease): boolean
}

/** A pair of a container's address on another network and its address on the starling network. */
export type Side = readonly [side: Address, own: Address]

interface Evaluated {
  container?: OwnContainer
  readonly problem?: Problem
  readonly sides: readonly Side[]
  /** The observations from which the container's readiness was computed. */
  findings?: Findings
}

export interface Evaluation {
  /** Oldest first. A container stays the same object for as long as nothing about it changes. */
  readonly containers: readonly OwnContainer[]
  readonly problems: readonly Problem[]
  readonly sides: readonly Side[]
}

export class OwnContainers {
  readonly #settings: ContainerSettings
  readonly #evaluated = memoized((leases: ContainerLeases) => evaluated(leases, this.#settings))
  #last: { all: readonly ContainerLeases[]; findings: Findings; result: Evaluation } | undefined

  constructor(settings: ContainerSettings) {
    this.#settings = settings
  }

  /** Evaluates this host's containers. Their readiness is recomputed only if `findings` is a new object. */
  evaluate(all: readonly ContainerLeases[], findings: Findings): Evaluation {
    if (this.#last?.all === all && this.#last.findings === findings) return this.#last.result
    const containers: OwnContainer[] = []
    const problems: Problem[] = []
    const sides: Side[] = []
    for (const leases of oldestFirst(all)) {
      const known = this.#evaluated(leases)
      if (known.container && known.findings !== findings) {
        known.container = this.#withReadiness(known.container, findings)
        known.findings = findings
      }
      if (known.container) containers.push(known.container)
      if (known.problem) problems.push(known.problem)
      for (const side of known.sides) sides.push(side)
    }
    this.#last = { all, findings, result: { containers, problems, sides } }
    return this.#last.result
  }

  #withReadiness(container: OwnContainer, findings: Findings): OwnContainer {
    const { labels, leases } = container
    const backends = leases.map((lease) => ({
      address: lease.address,
      unready: whyUnready(lease, { ...this.#settings, labels }, findings),
    }))
    return isEqual(backends, container.backends) ? container : { ...container, backends }
  }
}

function evaluated(all: ContainerLeases, settings: ContainerSettings): Evaluated {
  const sides = sidesOf(all, settings)
  const leases = all.filter(({ workload }) => mayServe(workload) && workload?.state !== 'one-off')
  const [first] = leases
  if (!first) return { sides }
  const { workload = {}, naming, address } = first
  const name = naming?.names[0] ?? address.text
  const wrong = (mistake: string): Evaluated => ({
    sides,
    problem: { code: 'service-label-wrong', container: name, mistake },
  })
  const unknown = settings.isolates ? undefined : unknownLabelOf(workload)
  if (unknown) return wrong(unknown)
  const labels = parseLabels(workload, settings.pools)
  if (typeof labels === 'string') return wrong(labels)
  if (!labels) return { sides }
  const service = serviceOf(workload)
  if (service === '' || service.length > serviceLengthMax) {
    const fix = service ? 'a shorter one' : 'one'
    return wrong(`starling.address needs a name for the service: give the container ${fix}`)
  }
  return { sides, container: { name, service, labels, leases, backends: [] } }
}

/** Returns the containers' addresses, ready or not. */
export const backendsOf = memoized((containers: readonly OwnContainer[]): Address[] =>
  gathered(containers, ({ backends }) => backends).map(({ address }) => address),
)

export const readyAddresses = (containers: readonly Container[], family: Family): Address[] =>
  containers
    .flatMap(({ backends }) => backends)
    .flatMap(({ address, unready }) => (address.family === family && !unready ? address : []))

export const checkOf = ({ address, sinceMs }: Lease, port: number): Check => ({
  key: `${address.text} ${sinceMs} ${port}`,
  address,
  port,
})

const sidesOf = (leases: readonly Lease[], { isolates }: ContainerSettings): Side[] =>
  leases.flatMap(({ address, workload, former, port }) =>
    // Wait until network policy has found the container's port and cleared the previous holder. Before that, it does
    // not prevent spoofing of the other addresses.
    (isolates && (former || !port) ? [] : (workload?.sideAddresses ?? []))
      .flatMap((text) => parseAddress(text) ?? [])
      .filter(({ family }) => family === address.family)
      .map((side): Side => [side, address]),
  )

function whyUnready(
  lease: Lease,
  { isolates, labels: { check } }: { isolates: boolean; labels: Labels },
  findings: Findings,
): string | undefined {
  if (findings.isAbandoned(lease)) return 'ended'
  if (lease.workload?.state) return lease.workload.state
  if (isolates && lease.former) return 'reused'
  const isOpen = check === 0 || findings.isOpen(lease, check)
  return isOpen ? undefined : `port-${check}`
}
