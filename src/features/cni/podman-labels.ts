/**
 * Reads a container's labels directly from podman's database. netavark, podman's network backend, passes no labels to
 * its plugins. `podman inspect` would block, because podman holds a lock while it calls the plugin.
 */

import { containerDnsNames } from '../../core/addresses/dns-names.ts'
import {
  createWorkload,
  type Label,
  pickStarlingLabels,
  type Workload,
} from '../../core/addresses/workload.ts'
import { asStrings, type JsonObject, objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { mayBeServiceBackend } from '../offers.ts'
import { PodmanReadFailure, readPodmanRows } from './podman-database.ts'
import type { ContainerDescription } from './wire/description.ts'
import { CniFailure } from './wire/failure.ts'

type ContainerDetails = Pick<ContainerDescription, 'workload' | 'naming'>

/**
 * Adds a container's labels from podman's database. An unreadable database fails the CNI call only if network policy
 * is on (`isolates`), because policy needs the labels before the container starts.
 */
export async function withPodmanLabels<T extends ContainerDescription>(
  description: T,
  { id, isolates }: { readonly id: string; readonly isolates: boolean },
): Promise<T | CniFailure> {
  const read = await readPodmanRows('config', [id])
  const hasFailed = read instanceof PodmanReadFailure
  if (hasFailed && isolates)
    return new CniFailure(
      'tryLater',
      `network policy cannot read the container's labels in ${read.message}: start it again, or let the agent read that file`,
    )
  if (hasFailed && read.isLocked)
    return {
      ...description,
      workload: { ...description.workload, podman: 'listed', state: 'unread' },
    }
  const config = hasFailed ? undefined : read.get(id)
  const workload: Workload = { ...description.workload, podman: config ? 'listed' : 'unlisted' }
  const detailsOf = isolates ? containerDetailsFromPodman : serviceDetailsFromPodman
  return { ...description, workload, ...detailsOf(config ?? {}, workload) }
}

/** Like `containerDetailsFromPodman`, but returns undefined for a container that belongs to no service. */
export function serviceDetailsFromPodman(
  config: JsonObject,
  given: Workload,
): ContainerDetails | undefined {
  const details = containerDetailsFromPodman(config, given)
  return mayBeServiceBackend(details.workload) ? details : undefined
}

/**
 * Adds the details in podman's container config to `given`, the description of the container so far. An empty config
 * adds nothing.
 */
export function containerDetailsFromPodman(config: JsonObject, given: Workload): ContainerDetails {
  // podman stores image labels and command-line labels together, so use the create command to tell them apart.
  const command = asStrings(config.CreateCommand) ?? []
  const all = labelsIn(config.labels)
  // A pod has no image, so all its labels are the operator's. Its infra container has copies, but no create command.
  const own = new Map([
    ...labelsIn(config.podLabels),
    ...all.filter(([key, value]) => command.some((word) => isLabelArgument(word, key, value))),
  ])
  const project = own.get('com.docker.compose.project')?.toLowerCase()
  const workload = createWorkload({
    ...given,
    ...('id' in config && { podman: 'listed' }),
    ...(project && { project, service: own.get('com.docker.compose.service') }),
    labels: [...new Map([...(given.labels ?? []), ...pickStarlingLabels(own)])],
    imageLabels: pickStarlingLabels(all.filter(([key]) => !own.has(key))),
  })
  const state = 'id' in config && mayBeServiceBackend(workload) ? 'starting' : undefined
  return {
    workload: createWorkload({ ...workload, state }),
    naming: containerDnsNames(workload),
  }
}

const labelsIn = (labels: unknown): Label[] =>
  Object.entries(objectOrEmpty(labels)).map(([key, value]) => [key, String(value)])

const isLabelArgument = (argument: string, key: string, value: string): boolean =>
  [`${key}=${value}`, ...(value === '' ? [key] : [])].includes(
    argument.replace(/^(--label=|-l=?)/, ''),
  )
