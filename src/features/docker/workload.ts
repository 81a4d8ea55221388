/**
 * Converts a Docker container to a `Workload`, the agent's runtime-independent description of a container. Docker
 * merges the image's labels into the container's, so they are separated again here.
 */

import {
  declarationOf,
  localAliasDomain,
  networksLabelKey,
  spanningNetworksOf,
} from '../../core/addresses/declared-networks.ts'
import {
  type ContainerNotReadyReason,
  createWorkload,
  hostnameAddedByRuntime,
  type Label,
  pickStarlingLabels,
  userDefinedAliases,
  type Workload,
} from '../../core/addresses/workload.ts'
import type { DockerLabels, InspectedContainer } from './docker-client.ts'

/** The facts about a container that are derived from its Docker labels. */
export type WorkloadLabels = Pick<
  Workload,
  | 'project'
  | 'service'
  | 'labels'
  | 'imageLabels'
  | 'sharedLabels'
  | 'unsharedLabelKeys'
  | 'otherLabelKeys'
  | 'ownLabelKeys'
>

export const composeLabelKey = (key: string): string => `com.docker.compose.${key}`

export const hasWorkloadLabels = (labels: DockerLabels): boolean =>
  [...labels.keys()].some((key) => /^\s*(starling|com\.docker\.compose)\./i.test(key))

/**
 * Separates a container's own labels from inherited ones. `image` holds the image's labels, or is undefined if the
 * image was deleted.
 */
export function workloadLabelsOf(
  container: InspectedContainer,
  image: DockerLabels | undefined,
): WorkloadLabels {
  const { labels } = container
  // An image cannot choose aliases, and `starling compose` writes the label for each container that it gives these.
  const isDeclared = container.endpoints.some(({ aliases }) =>
    aliases.some((alias) => alias.endsWith(`.${localAliasDomain}`)),
  )
  const isOwn = (key: string): boolean =>
    image ? labels.get(key) !== image.get(key) : isDeclared && key === networksLabelKey
  // Decide whether Compose created this container, from labels that Compose sets only on containers. The `project` and
  // `service` labels would prove nothing, because a container can inherit them from an image that Compose built.
  const isCreatedByCompose = image
    ? ['config-hash', 'image', 'slug'].map(composeLabelKey).some(isOwn)
    : isDeclared || isNamedByCompose(container)
  const [project, service] = ['project', 'service']
    .map(composeLabelKey)
    .map((key) => (isCreatedByCompose || isOwn(key) ? labels.get(key) : undefined))
  return createWorkload({
    project,
    service: project && service,
    labels: pickStarlingLabels([...labels].filter(([key]) => isOwn(key))),
    imageLabels: pickStarlingLabels([...labels].filter(([key]) => !isOwn(key))),
  })
}

/**
 * Adds those of the labels in `selected` that the operator has set. Without the image, only an earlier result in `known`
 * can vouch for one.
 */
export function withSharedLabels(
  known: WorkloadLabels,
  { selected, others }: Record<'selected' | 'others', readonly Label[]>,
  image: DockerLabels | undefined,
): WorkloadLabels {
  const earlier = new Map(known.sharedLabels)
  const isOwn = ([key, value]: Label): boolean =>
    image ? image.get(key) !== value : earlier.get(key) === value
  const { own = [], other = [] } = Object.groupBy(
    selected.length > 0 ? others : [],
    ([key, value]) =>
      image?.get(key) === value || /^(com\.docker\.compose\.|starling[.-])/.test(key)
        ? 'other'
        : 'own',
  )
  return createWorkload({
    ...known,
    ownLabelKeys: own.map(([key]) => key),
    otherLabelKeys: other.map(([key]) => key),
    sharedLabels: selected.filter(isOwn),
    unsharedLabelKeys: selected.filter((label) => !isOwn(label)).map(([key]) => key),
  })
}

/**
 * Guesses whether Compose created a container, by checking if its name or aliases follow Compose's conventions. Labels
 * alone prove nothing, because a container inherits them from its image.
 */
function isNamedByCompose({ name, labels, endpoints }: InspectedContainer): boolean {
  const [project, service = ''] = ['project', 'service'].map((key) =>
    labels.get(composeLabelKey(key)),
  )
  return (
    ['-', '_'].some((mark) => name.startsWith([project, service, ''].join(mark))) ||
    endpoints.some(({ aliases }) => aliases.includes(service))
  )
}

export function notReadyReasonOf(
  { labels, isRunning, isPaused, hasHealthCheck, health }: InspectedContainer,
  { isStopping }: { readonly isStopping: boolean },
): ContainerNotReadyReason | undefined {
  if (labels.get(composeLabelKey('oneoff'))?.toLowerCase() === 'true') return 'one-off'
  if (isStopping || !isRunning) return 'stopping'
  if (isPaused) return 'paused'
  if (!hasHealthCheck) return undefined
  return health === 'starting' || health === 'unhealthy' ? health : undefined
}

/** Builds the agent's description of a Docker container. `aliases` are its aliases on starling's network. */
export function dockerWorkload(
  { id, name }: Pick<InspectedContainer, 'id' | 'name'>,
  {
    project,
    service,
    labels,
    imageLabels,
    sharedLabels,
    unsharedLabelKeys,
    ownLabelKeys,
    otherLabelKeys,
  }: WorkloadLabels,
  { aliases, sideAddresses }: Record<'aliases' | 'sideAddresses', readonly string[]>,
): Workload {
  const chosen = userDefinedAliases(aliases, { id, name, project: project ?? '' })
  const workload = createWorkload({
    name,
    aliases: chosen,
    hostname: hostnameAddedByRuntime(aliases, id),
    project,
    service,
    labels,
    imageLabels,
    sharedLabels,
    unsharedLabelKeys,
    ownLabelKeys,
    otherLabelKeys,
    sideAddresses,
  })
  const declaration = declarationOf(workload)
  if (!declaration) return workload
  // Docker must not know these aliases, because it would answer them for every project on the host.
  const declared = spanningNetworksOf(declaration).flatMap((network) => network.aliases)
  const all = new Set(declared.concat(declaration.hostname ?? []))
  return createWorkload({ ...workload, aliases: [...all], shortId: id.slice(0, 12) })
}
