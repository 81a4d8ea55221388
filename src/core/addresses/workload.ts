/** A container as its runtime describes it. The texts are exact: names for DNS and members of projects follow from them. */

export interface Workload {
  /** Its own name. For Nomad: the id of its job, which differs for each launch of a periodic or dispatched one. */
  readonly name?: string
  /** Its further names. They count only inside its project, if it has one. */
  readonly aliases?: readonly string[]
  /** Its host name, if that is its only alias, and the runtime has added it. */
  readonly hostname?: string
  /** Its Compose project or Nomad job. */
  readonly project?: string
  /** Nomad's namespace, unless it is the default. It is part of the project. */
  readonly namespace?: string
  /** Its Compose service or Nomad group. */
  readonly service?: string
  /** The labels that begin with `starling.`, as the operator has set them. */
  readonly labels?: readonly Label[]
  /** Such labels that it has in common with its image, so that they may not be the operator's. */
  readonly imageLabels?: readonly Label[]
  readonly podUid?: string
  /** Its addresses on the runtime's other networks. */
  readonly sideAddresses?: readonly string[]
  /** Why the runtime considers the container not ready. Followed only while a feature needs it. */
  readonly state?: ContainerState
  /** Identifies the run of the container that `state` belongs to. */
  readonly startedAt?: string
}

/**
 * `unread`: its labels have not been read yet. `starting`: its health check has not passed yet. `one-off`: `compose run`
 * has made it for another command.
 */
export type ContainerState = 'unread' | 'starting' | 'unhealthy' | 'paused' | 'stopping' | 'one-off'

export type Label = readonly [key: string, value: string]

/** Leaves out what is empty. */
export const workloadOf = (
  facts: { [Key in keyof Workload]?: Workload[Key] | undefined },
): Workload => Object.fromEntries(Object.entries(facts).filter(([, value]) => value?.length))

/** Leaves out other programs' labels. Keys are put into lower case. */
export const starlingLabels = (labels: Iterable<readonly [string, unknown]>): Label[] =>
  [...labels]
    .map(([key, value]): Label => [key.trim().toLowerCase(), String(value ?? '')])
    .filter(([key]) => key.startsWith('starling.'))

/** Nomad gives each launch the id of its job, and an ending of its own. */
export function nomadWorkload(given: Record<'namespace' | 'job' | 'group', string>): Workload {
  const { namespace, job, group } = given
  const launch = /(?<=.)\/(periodic-\d+|dispatch-(.*-)?\d+-[0-9a-f]{8}(\/periodic-\d+)?)$/
  return workloadOf({
    name: job,
    project: job.replace(launch, ''),
    namespace: namespace === 'default' ? '' : namespace,
    service: group,
  })
}

/**
 * Compose calls a container PROJECT-SERVICE-1, and gives it the service as an alias. `podman-compose run` puts `tmp` before
 * the number. Compose's projects are in lower case, which old versions of podman-compose do not enforce.
 */
export function projectInName(
  name: string,
  aliases: readonly string[],
): Pick<Workload, 'project' | 'service'> {
  const [, start = '', separator = ''] = /^(.+)([-_])(?:tmp)?\d+$/.exec(name) ?? []
  const service = aliases.find((alias) => start.endsWith(`${separator}${alias}`))
  return service
    ? workloadOf({ project: start.slice(0, -service.length - 1).toLowerCase(), service })
    : {}
}

/** Leaves out the short id and the name, which runtimes add. A name that Compose has not made up may be that of the service too. */
export function chosenAliases(
  aliases: readonly string[],
  { id, name, project = '' }: Record<'id' | 'name', string> & Pick<Workload, 'project'>,
): string[] {
  const isMadeUp = ['-', '_'].some((mark) =>
    name.toLowerCase().startsWith(project.toLowerCase() + mark),
  )
  return aliases.filter((alias) => alias !== id.slice(0, 12) && !(isMadeUp && alias === name))
}

/** podman and older versions of Docker append the short id and then the host name to the operator's aliases. */
export const addedHostname = (aliases: readonly string[], id: string): string | undefined =>
  aliases.length === 2 && aliases[0] === id.slice(0, 12) && aliases[1] !== aliases[0]
    ? aliases[1]
    : undefined
