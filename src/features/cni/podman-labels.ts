/**
 * Reads a container's labels directly from podman's database. netavark, podman's network backend, passes no labels to
 * its plugins. `podman inspect` would block, because podman holds a lock while it calls the plugin.
 */

import { containerDnsNames } from '../../core/addresses/dns-names.ts'
import { type MemberLabels, withMemberLabels } from '../../core/addresses/member-labels.ts'
import {
  createWorkload,
  type Label,
  pickStarlingLabels,
  type Workload,
} from '../../core/addresses/workload.ts'
import { asStrings, type JsonObject, objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { mayBeServiceBackend } from '../offers.ts'
import { isPodmanDatabaseExpected, PodmanReadFailure, readPodmanRows } from './podman-database.ts'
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
  if (hasFailed && isolates) return unreadableLabels(read)
  if (hasFailed && read.isLocked)
    return {
      ...description,
      workload: { ...description.workload, podman: 'listed', state: 'unread' },
    }
  const config = hasFailed ? undefined : read.get(id)
  const workload: Workload = { ...description.workload, podman: config ? 'listed' : 'unlisted' }
  if (!isolates)
    return { ...description, workload, ...serviceDetailsFromPodman(config ?? {}, workload) }
  if (!config && (await mayHideLabels(id, workload)))
    return new CniFailure(
      'config',
      "network policy cannot find the container's labels: name podman's graphroot in /etc/containers/storage.conf, or give the network the option starling.allow, as in --network 'starling:starling.allow=*'",
    )
  const members = await readPodmanMembers(config ? [id] : [])
  if (members instanceof PodmanReadFailure) return unreadableLabels(members)
  const { workload: owner = {}, naming } = containerDetailsFromPodman(config ?? {}, workload)
  return { ...description, naming, workload: withMemberLabels(owner, members.get(id) ?? []) }
}

const unreadableLabels = ({ message }: PodmanReadFailure): CniFailure =>
  new CniFailure(
    'tryLater',
    `network policy cannot read the container's labels in ${message}: start it again, or let the agent read that file`,
  )

/** A step of `podman build` is in no database, and has a name in place of an id. */
const mayHideLabels = async (id: string, { labels = [] }: Workload): Promise<boolean> =>
  /^[0-9a-f]{64}$/.test(id) &&
  !labels.some(([key]) => key === 'starling.allow') &&
  (await isPodmanDatabaseExpected())

export interface PodmanMember extends MemberLabels {
  readonly name: string
}

/** Returns the containers that use the network of each of `owners`, whether or not they run. */
export async function readPodmanMembers(
  owners: readonly string[],
): Promise<Map<string, PodmanMember[]> | PodmanReadFailure> {
  const members = new Map<string, PodmanMember[]>()
  // A member may use the network of another member.
  let ownerOf = new Map(owners.map((id) => [id, id]))
  while (ownerOf.size > 0) {
    const dependents = await readPodmanRows('dependents', [...ownerOf.keys()])
    if (dependents instanceof PodmanReadFailure) return dependents
    const next = new Map<string, string>()
    for (const [id, config] of dependents) {
      const owner = ownerOf.get(String(config.netNsCtr))
      if (!owner) continue
      const member = {
        ...containerDetailsFromPodman(config, {}).workload,
        name: String(config.name),
      }
      members.set(owner, [...(members.get(owner) ?? []), member])
      next.set(id, owner)
    }
    ownerOf = next
  }
  return members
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
