/** Finds this host's containers that belong to services, and determines which of them are ready. */

import {
  type ContainerLeases,
  containersOldestFirst,
  type Lease,
} from '../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import { fastFlatMap, memoized } from '../../../core/step/memoized.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import { mayBeServiceBackend } from '../../offers.ts'
import {
  describeUnknownLabel,
  type ParsedServiceLabels,
  parseServiceLabels,
  serviceIdOf,
} from './labels.ts'
import { type ServiceContainer, serviceIdLengthMax } from './listing.ts'

export interface LocalServiceContainer extends ServiceContainer {
  readonly service: string
  readonly labels: ParsedServiceLabels
  readonly leases: readonly Lease[]
}

export interface TcpReadinessCheck {
  /**
   * A unique key for this readiness check. If the address is leased to a new container, the key changes, so that the
   * new container is checked separately.
   */
  readonly key: string
  readonly address: Address
  readonly port: number
}

export interface PoolAndIsolationSettings {
  readonly pools: readonly Prefix[]
  /**
   * True if network policy is enabled. If so, the services feature leaves misspelled labels for the policy feature to
   * report.
   */
  readonly isPolicyEnabled: boolean
  /** True if network policy finds the bridge port of every container, even while it isolates none. */
  readonly awaitsPorts: boolean
}

export interface ContainerCheckResults {
  isPortOpen(lease: Lease, port: number): boolean
  /** True if the lease's container no longer exists, as happens after a power cut. */
  isAbandoned(lease: Lease): boolean
  isSuperseded(lease: Lease): boolean
}

/** Two addresses of one container: the first on another network, the second on the starling network. */
export type SecondaryAndPrimaryAddress = readonly [otherAddress: Address, own: Address]

interface EvaluatedContainer {
  container?: LocalServiceContainer
  readonly problem?: Problem
  readonly otherAddresses: readonly SecondaryAndPrimaryAddress[]
  /** The observations from which the container's readiness was computed. */
  checkResults?: ContainerCheckResults
}

export interface ServiceContainersAndProblems {
  /** The containers, oldest first. Unchanged containers reuse the objects from the previous result. */
  readonly containers: readonly LocalServiceContainer[]
  readonly problems: readonly Problem[]
  readonly otherAddresses: readonly SecondaryAndPrimaryAddress[]
}

export class LocalServiceContainers {
  readonly #settings: PoolAndIsolationSettings
  readonly #evaluateCached = memoized((leases: ContainerLeases) =>
    evaluateContainer(leases, this.#settings),
  )
  #lastEvaluation:
    | {
        all: readonly ContainerLeases[]
        checkResults: ContainerCheckResults
        result: ServiceContainersAndProblems
      }
    | undefined

  constructor(settings: PoolAndIsolationSettings) {
    this.#settings = settings
  }

  /**
   * Finds which of this host's containers belong to services, and any problems with them. Each container's readiness
   * is cached, so pass a new `checkResults` object to have it recomputed.
   */
  evaluate(
    all: readonly ContainerLeases[],
    checkResults: ContainerCheckResults,
  ): ServiceContainersAndProblems {
    if (this.#lastEvaluation?.all === all && this.#lastEvaluation.checkResults === checkResults)
      return this.#lastEvaluation.result
    const containers: LocalServiceContainer[] = []
    const problems: Problem[] = []
    const otherAddresses: SecondaryAndPrimaryAddress[] = []
    for (const leases of containersOldestFirst(all)) {
      const known = this.#evaluateCached(leases)
      if (known.container && known.checkResults !== checkResults) {
        known.container = this.#withReadiness(known.container, checkResults)
        known.checkResults = checkResults
      }
      if (known.container) containers.push(known.container)
      if (known.problem) problems.push(known.problem)
      for (const otherAddress of known.otherAddresses) otherAddresses.push(otherAddress)
    }
    this.#lastEvaluation = { all, checkResults, result: { containers, problems, otherAddresses } }
    return this.#lastEvaluation.result
  }

  #withReadiness(
    container: LocalServiceContainer,
    checkResults: ContainerCheckResults,
  ): LocalServiceContainer {
    const { labels, leases } = container
    const backends = leases.map((lease) => ({
      address: lease.address,
      unready: whyUnready(lease, { ...this.#settings, labels }, checkResults),
    }))
    return isDeepEqual(backends, container.backends) ? container : { ...container, backends }
  }
}

function evaluateContainer(
  all: ContainerLeases,
  settings: PoolAndIsolationSettings,
): EvaluatedContainer {
  const otherAddresses = otherAddressesOf(all, settings)
  const leases = all.filter(
    ({ workload }) => mayBeServiceBackend(workload) && workload?.state !== 'one-off',
  )
  const [first] = leases
  if (!first) return { otherAddresses }
  const { workload = {}, naming, address } = first
  const name = naming?.names[0] ?? address.text
  const labelError = (mistake: string): EvaluatedContainer => ({
    otherAddresses,
    problem: { code: 'service-label-wrong', container: name, mistake },
  })
  const unknown = settings.isPolicyEnabled ? undefined : describeUnknownLabel(workload)
  if (unknown) return labelError(unknown)
  const labels = parseServiceLabels(workload, settings.pools)
  if (typeof labels === 'string') return labelError(labels)
  if (!labels) return { otherAddresses }
  const service = serviceIdOf(workload)
  if (service === '' || service.length > serviceIdLengthMax) {
    const fix = service ? 'a shorter one' : 'one'
    return labelError(`starling.address needs a name for the service: give the container ${fix}`)
  }
  return { otherAddresses, container: { name, service, labels, leases, backends: [] } }
}

/** Returns the containers' addresses, ready or not. */
export const backendAddressesOf = memoized(
  (containers: readonly LocalServiceContainer[]): Address[] =>
    fastFlatMap(containers, ({ backends }) => backends).map(({ address }) => address),
)

export const readyAddresses = (
  containers: readonly ServiceContainer[],
  family: Family,
): Address[] =>
  containers
    .flatMap(({ backends }) => backends)
    .flatMap(({ address, unready }) => (address.family === family && !unready ? address : []))

export const createTcpReadinessCheck = (
  { address, sinceMs }: Lease,
  port: number,
): TcpReadinessCheck => ({
  key: `${address.text} ${sinceMs} ${port}`,
  address,
  port,
})

const otherAddressesOf = (
  leases: readonly Lease[],
  { isPolicyEnabled, awaitsPorts }: PoolAndIsolationSettings,
): SecondaryAndPrimaryAddress[] =>
  leases.flatMap(({ address, workload, former, port }) =>
    // A container may also have addresses on other networks (`sideAddresses`). With network policy on, leave them out
    // until the container's anti-spoofing rules are in place.
    ((isPolicyEnabled && former) || (awaitsPorts && !port) ? [] : (workload?.sideAddresses ?? []))
      .flatMap((text) => parseAddress(text) ?? [])
      .filter(({ family }) => family === address.family)
      .map((otherAddress): SecondaryAndPrimaryAddress => [otherAddress, address]),
  )

function whyUnready(
  lease: Lease,
  {
    isPolicyEnabled,
    labels: { checkPort },
  }: { isPolicyEnabled: boolean; labels: ParsedServiceLabels },
  checkResults: ContainerCheckResults,
): string | undefined {
  if (checkResults.isAbandoned(lease)) return 'ended'
  if (checkResults.isSuperseded(lease)) return 'superseded'
  if (lease.workload?.state) return lease.workload.state
  if (isPolicyEnabled && lease.former) return 'reused'
  const isOpen = checkPort === 0 || checkResults.isPortOpen(lease, checkPort)
  return isOpen ? undefined : `port-${checkPort}`
}
