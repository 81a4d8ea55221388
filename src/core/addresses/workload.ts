/**
 * A container as its runtime describes it. The strings are kept verbatim; DNS names and project membership are derived
 * from them.
 */

export interface Workload {
  /**
   * The container's name. For Nomad this is the job id, which differs for each launch of a periodic or dispatched job.
   */
  readonly name?: string
  /**
   * The container's other names, besides `name`. If the container belongs to a project, they are valid only within
   * that project.
   */
  readonly aliases?: readonly string[]
  /**
   * The container's hostname, if the runtime has automatically made it a network alias. Podman and Docker do
   * that. Unset if the container also has other aliases.
   */
  readonly hostname?: string
  /** Docker's short id, which is also the default host name. Set only for a container with declared networks. */
  readonly shortId?: string
  /** The Compose project or Nomad job. */
  readonly project?: string
  /**
   * The Nomad namespace, omitted if it is `default`. Jobs with the same name in different namespaces are different
   * projects.
   */
  readonly namespace?: string
  /** The Compose service or Nomad task group. */
  readonly service?: string
  /** The labels that begin with `starling.`, as the operator has set them. */
  readonly labels?: readonly Label[]
  /**
   * The `starling.` labels that also appear in the container's image. They may come from the image's author rather than
   * the operator.
   */
  readonly imageLabels?: readonly Label[]
  /** The labels `starling.allow` of the containers that use this one's network, as the operator has set them. */
  readonly memberLabels?: readonly Label[]
  /** The same, for those that may come from an image. */
  readonly memberImageLabels?: readonly Label[]
  /** The labels that the setting `shareLabels` selects, as the operator has set them. */
  readonly sharedLabels?: readonly Label[]
  /** The keys of the selected labels that may come from the image. */
  readonly unsharedLabelKeys?: readonly string[]
  /** The keys of the labels that `shareLabels` does not select, apart from those that the operator has set. */
  readonly otherLabelKeys?: readonly string[]
  /** The keys of the operator's labels that `shareLabels` does not select. */
  readonly ownLabelKeys?: readonly string[]
  /** The exposed ports, such as `80/tcp`. Like the two fields before and after it, it is set only beside `sharedLabels`. */
  readonly ports?: readonly string[]
  /** `starting`, `healthy` or `unhealthy`. Unset without a health check. */
  readonly health?: string
  /** The host's boot in which the container was described. */
  readonly bootId?: string
  readonly podUid?: string
  /** Set for a container of podman. `unlisted`: the agent did not find it in podman's database, which has the labels. */
  readonly podman?: 'listed' | 'unlisted'
  /** The container's addresses on the runtime's other networks. */
  readonly sideAddresses?: readonly string[]
  /** Why the runtime considers the container not ready. Tracked only while a feature needs it. */
  readonly state?: ContainerNotReadyReason
  /**
   * When the container was last started. The `state` field describes only that run, and is outdated once the container
   * restarts.
   */
  readonly startedAt?: string
}

/**
 * Why a container is not ready. `unread`: its labels have not been read yet. `starting`: its health check has not
 * passed yet. `one-off`: it was created by `compose run`.
 */
export type ContainerNotReadyReason =
  | 'unread'
  | 'starting'
  | 'unhealthy'
  | 'paused'
  | 'stopping'
  | 'one-off'

export type Label = readonly [key: string, value: string]

/** Builds a `Workload`, omitting empty fields. */
export const createWorkload = (
  fields: { [Key in keyof Workload]?: Workload[Key] | undefined },
): Workload => Object.fromEntries(Object.entries(fields).filter(([, value]) => value?.length))

/** Returns the labels that begin with `starling.`, with their keys in lower case. */
export const pickStarlingLabels = (labels: Iterable<readonly [string, unknown]>): Label[] =>
  [...labels]
    .map(([key, value]): Label => [key.trim().toLowerCase(), String(value ?? '')])
    .filter(([key]) => key.startsWith('starling.'))

/**
 * Builds the `Workload` of a Nomad job. Each launch of a periodic or dispatched job adds a suffix to the job id, as in
 * `backup/periodic-1700000000`. The project name is the id without the suffix.
 */
export function nomadWorkload(jobInfo: Record<'namespace' | 'job' | 'group', string>): Workload {
  const { namespace, job, group } = jobInfo
  const launch = /(?<=.)\/(periodic-\d+|dispatch-(.*-)?\d+-[0-9a-f]{8}(\/periodic-\d+)?)$/
  return createWorkload({
    name: job,
    project: job.replace(launch, ''),
    namespace: namespace === 'default' ? '' : namespace,
    service: group,
  })
}

/**
 * Extracts the Compose project and service from a container name such as `shop-db-1`, or `shop_db_tmp1` for
 * `podman-compose run`. The service (`db`) must also appear in `aliases`. The project is lower-cased, because old
 * versions of podman-compose allow upper case.
 */
export function parseComposeName(
  name: string,
  aliases: readonly string[],
): Pick<Workload, 'project' | 'service'> {
  const [, start = '', separator = ''] = /^(.+)([-_])(?:tmp)?\d+$/.exec(name) ?? []
  const service = aliases.find((alias) => start.endsWith(`${separator}${alias}`))
  return service
    ? createWorkload({ project: start.slice(0, -service.length - 1).toLowerCase(), service })
    : {}
}

/**
 * Returns the aliases that the operator chose, without the generated ones: the short container id, and the name that
 * Compose gave the container. A custom container name counts as chosen by the operator.
 */
export function userDefinedAliases(
  aliases: readonly string[],
  { id, name, project = '' }: Record<'id' | 'name', string> & Pick<Workload, 'project'>,
): string[] {
  const isGeneratedName = ['-', '_'].some((mark) =>
    name.toLowerCase().startsWith(project.toLowerCase() + mark),
  )
  return aliases.filter(
    (alias) => alias !== id.slice(0, 12) && !(isGeneratedName && alias === name),
  )
}

/**
 * Returns the container's hostname if `aliases` is exactly `[short id, hostname]`. Podman and Docker
 * add both aliases automatically, so neither alias came from the operator.
 */
export const hostnameAddedByRuntime = (
  aliases: readonly string[],
  id: string,
): string | undefined =>
  aliases.length === 2 && aliases[0] === id.slice(0, 12) && aliases[1] !== aliases[0]
    ? aliases[1]
    : undefined
