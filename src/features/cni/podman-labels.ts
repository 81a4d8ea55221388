/**
 * Reads a container's labels directly from podman's database. netavark, podman's network backend, passes no labels to
 * its plugins. `podman inspect` would block, because podman holds a lock while it calls the plugin.
 */

import { containerDnsNames } from '../../core/addresses/naming.ts'
import { createWorkload, pickStarlingLabels, type Workload } from '../../core/addresses/workload.ts'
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
  const read = await readPodmanRows('ContainerConfig', [id])
  const { workload } = description
  if (!(read instanceof PodmanReadFailure))
    return {
      ...description,
      ...(isolates ? containerDetailsFromPodman : serviceDetailsFromPodman)(
        read.get(id) ?? {},
        workload,
      ),
    }
  if (isolates)
    return new CniFailure(
      'tryLater',
      `network policy cannot read the container's labels in ${read.message}: start it again, or let the agent read that file`,
    )
  return read.isLocked
    ? { ...description, workload: { ...workload, state: 'unread' } }
    : description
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
  const all = Object.entries(objectOrEmpty(config.labels)).map(
    ([key, value]) => [key, String(value)] as const,
  )
  const own = new Map(
    all.filter(([key, value]) => command.some((word) => isLabelArgument(word, key, value))),
  )
  const project = own.get('com.docker.compose.project')?.toLowerCase()
  const workload = createWorkload({
    ...given,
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

const isLabelArgument = (argument: string, key: string, value: string): boolean =>
  [`${key}=${value}`, ...(value === '' ? [key] : [])].includes(
    argument.replace(/^(--label=|-l=?)/, ''),
  )
