/** Decides which of this host's containers are shared, and says why others are not. */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import type { Address } from '../../../core/ip/address.ts'
import { utf8LengthUpperBound } from '../../../core/lists/pages.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { Borrower } from '../../offers.ts'
import { formatContainerLine, isUnderPrefix, labelBytesMax, type SharedContainer } from './list.ts'
import { digestOfHiddenKey, isForTraefik } from './traefik-constraints.ts'

export interface LocalContainer extends SharedContainer {
  /** Undefined if the labels are too long. */
  readonly line: string | undefined
}

export interface SharingRules {
  readonly bootId: string
  /** The leases may be from a run with other prefixes. */
  readonly prefixes: readonly string[]
}

/** A container whose health check has not passed is shared, as in Docker: Traefik skips it, and Prometheus does not. */
const sharedStates = [undefined, 'starting', 'unhealthy']

export function describeLocalContainer(
  leases: ContainerLeases,
  rules: SharingRules,
): LocalContainer | undefined {
  // With isolation, a reused address is blocked for a while.
  const addresses = leases.some(({ former }) => former) ? [] : leases.map(({ address }) => address)
  return describe(leases[0].workload ?? {}, { addresses }, rules)
}

export const describeBorrower = (
  { workload, addresses }: Borrower,
  gateways: readonly Address[],
  rules: SharingRules,
): LocalContainer | undefined =>
  describe(
    workload,
    addresses === 'host'
      ? { addresses: gateways, borrows: 'host' }
      : { addresses, borrows: 'container' },
    rules,
  )

function describe(
  workload: Workload,
  place: Pick<SharedContainer, 'addresses' | 'borrows'>,
  { bootId, prefixes }: SharingRules,
): LocalContainer | undefined {
  const { name = '', project, service, sharedLabels = [], ports = [], health, state } = workload
  // A label that may be the image's could be the one that protects the site, so the others must not go without it.
  const whole = prefixes.filter(
    (prefix) => !workload.unsharedLabelKeys?.some((key) => isUnderPrefix([key], prefix)),
  )
  const labels = sharedLabels.filter((label) =>
    whole.some((prefix) => isUnderPrefix(label, prefix)),
  )
  // Docker's leases outlast a power cut.
  const isServing = sharedStates.includes(state) && workload.bootId === bootId
  if (labels.length === 0 || !isServing || place.addresses.length === 0) return undefined
  const { ownLabelKeys = [], otherLabelKeys = [], unsharedLabelKeys = [] } = workload
  const dropped = sharedLabels.filter((label) => !labels.includes(label)).map(([key]) => key)
  const hidden = isForTraefik({ labels })
    ? [
        ...[...ownLabelKeys, ...dropped].map((key) => digestOfHiddenKey(key, 'operator')),
        ...[...otherLabelKeys, ...unsharedLabelKeys]
          .filter((key) => !/^com\.docker\.compose\.(project|service)$/.test(key))
          .map((key) => digestOfHiddenKey(key, 'other')),
      ]
    : []
  const container = { ...place, name, project, service, labels, hidden, ports, health }
  const fits = utf8LengthUpperBound(JSON.stringify(labels)) <= labelBytesMax
  return { ...container, line: fits ? formatContainerLine(container) : undefined }
}

/** `published` are the lines for which the list had room. */
export function findLeftOut(
  containers: readonly LocalContainer[],
  published: ReadonlySet<string | undefined>,
): Problem[] {
  const missing = containers.filter(({ line }) => !published.has(line))
  return Array.from(
    Map.groupBy(missing, ({ line }) => (line ? 'no-room' : 'too-long')),
    ([why, all]) => ({ code: 'labels-left-out', containers: all.map(({ name }) => name), why }),
  )
}

export function findImageLabels(workloads: readonly Workload[]): Problem[] {
  const found = workloads.filter(({ unsharedLabelKeys }) => unsharedLabelKeys)
  if (found.length === 0) return []
  const labels = [...new Set(found.flatMap(({ unsharedLabelKeys = [] }) => unsharedLabelKeys))]
  return [{ code: 'labels-from-image', containers: found.map(({ name = '' }) => name), labels }]
}
