/** Decides which of this host's containers are shared, and says why others are not. */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import { utf8LengthUpperBound } from '../../../core/lists/pages.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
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
  { bootId, prefixes }: SharingRules,
): LocalContainer | undefined {
  const [{ workload = {} }] = leases
  const { name = '', project, service, sharedLabels = [], ports = [], health, state } = workload
  // A label that may be the image's could be the one that protects the site, so the others must not go without it.
  const whole = prefixes.filter(
    (prefix) => !workload.unsharedLabelKeys?.some((key) => isUnderPrefix([key], prefix)),
  )
  const labels = sharedLabels.filter((label) =>
    whole.some((prefix) => isUnderPrefix(label, prefix)),
  )
  // Docker's leases outlast a power cut. With isolation, a reused address is blocked for a while.
  const isServing =
    sharedStates.includes(state) &&
    workload.bootId === bootId &&
    leases.every((each) => !each.former)
  if (labels.length === 0 || !isServing) return undefined
  const addresses = leases.map(({ address }) => address)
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
  const container = { addresses, name, project, service, labels, hidden, ports, health }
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

export function findImageLabels(containers: readonly ContainerLeases[]): Problem[] {
  const found = containers.flatMap(([{ workload }]) =>
    workload?.unsharedLabelKeys ? workload : [],
  )
  if (found.length === 0) return []
  const labels = [...new Set(found.flatMap(({ unsharedLabelKeys = [] }) => unsharedLabelKeys))]
  return [{ code: 'labels-from-image', containers: found.map(({ name = '' }) => name), labels }]
}
