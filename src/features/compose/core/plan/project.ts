/** The parts of a project that concern its network, as `docker compose config` prints them. */

export interface Project {
  readonly name: string
  readonly services: ReadonlyMap<string, Service>
  /** By their keys in the file. */
  readonly networks: ReadonlyMap<string, Network>
  readonly volumes?: ReadonlyMap<string, VolumeDefinition>
  readonly secrets?: ReadonlyMap<string, FileDefinition>
  readonly configs?: ReadonlyMap<string, FileDefinition>
  /** Joins the parts of a container's name. It is `_` with `--compatibility`. */
  readonly separator?: '-' | '_'
}

/** Each container has a link for each name of its project, so Docker's memory grows with the square of this number. */
export const servicesMax = 500

export interface Service {
  readonly image?: string
  readonly build?: object
  readonly pull_policy?: string
  readonly platform?: string
  readonly entrypoint?: readonly string[] | null
  readonly command?: readonly string[] | null
  readonly profiles?: readonly string[]
  /** Set for a service that has no container. */
  readonly provider?: object
  readonly depends_on?: Readonly<Record<string, Dependency>>
  readonly networks?: Readonly<Record<string, Attachment | null>>
  readonly network_mode?: string
  readonly pid?: string
  readonly ipc?: string
  readonly container_name?: string
  readonly hostname?: string
  readonly domainname?: string
  /** Each is `NAME=ADDRESS`. */
  readonly extra_hosts?: readonly string[]
  readonly uts?: string
  readonly scale?: number
  readonly deploy?: Deploy
  readonly environment?: Readonly<Record<string, string | null>>
  readonly labels?: Readonly<Record<string, string>>
  readonly mac_address?: string
  readonly links?: readonly string[]
  readonly external_links?: readonly string[]
  readonly dns?: readonly string[]
  readonly dns_search?: readonly string[]
  readonly dns_opt?: readonly string[]
  readonly ports?: readonly Port[]
  readonly volumes?: readonly Volume[]
  readonly configs?: readonly FileReference[]
  readonly secrets?: readonly FileReference[]
  readonly restart?: string
  readonly volumes_from?: readonly string[]
  readonly privileged?: boolean
  readonly cap_add?: readonly string[]
  /** Set in a stack file. Only the ready containers of a balanced service get connections, and they are updated in turns. */
  readonly stack?: { readonly isBalanced: boolean }
}

export interface Deploy {
  readonly replicas?: number
  readonly mode?: string
  readonly labels?: Readonly<Record<string, string>>
  readonly endpoint_mode?: string
  readonly placement?: {
    readonly constraints?: readonly string[]
    readonly preferences?: readonly object[]
    readonly max_replicas_per_node?: number
  }
  readonly resources?: { readonly reservations?: { readonly generic_resources?: object } }
  readonly restart_policy?: Readonly<
    Partial<Record<'condition' | 'delay' | 'window', string> & { max_attempts: number }>
  >
  readonly update_config?: Readonly<
    Partial<
      Record<'order' | 'failure_action' | 'delay' | 'monitor', string> &
        Record<'parallelism' | 'max_failure_ratio', number>
    >
  >
}

export interface VolumeDefinition {
  readonly name?: string
  readonly driver?: string
  readonly driver_opts?: { readonly type?: string }
}

interface Port {
  readonly host_ip?: string
  readonly target?: number
  readonly published?: string
  readonly mode?: string
}

interface FileDefinition {
  readonly file?: string
  readonly external?: boolean
}

export interface FileReference {
  readonly source?: string
  readonly target?: string
  readonly uid?: string
  readonly gid?: string
  /** Text is octal. */
  readonly mode?: string | number
}

export interface Dependency {
  readonly condition: 'service_started' | 'service_healthy' | 'service_completed_successfully'
  readonly required?: boolean
}

export interface Attachment {
  readonly aliases?: readonly string[]
  readonly priority?: number
  readonly gw_priority?: number
  readonly ipv4_address?: string
  readonly ipv6_address?: string
  readonly mac_address?: string
}

export interface Volume {
  readonly type: string
  readonly source?: string
  readonly target: string
  readonly read_only?: boolean
}

export interface Network {
  readonly name: string
  readonly external?: boolean
  readonly internal?: boolean
  readonly attachable?: boolean
  readonly enable_ipv6?: boolean
  readonly driver?: string
  readonly driver_opts?: Readonly<Record<string, string>>
  readonly ipam?: { readonly config?: readonly object[] }
}

export function parseProject(json: string): Project {
  // Compose doubles each `$`, so that it can read its output again.
  const text = json.replaceAll('$$', () => '$')
  const {
    name,
    services = {},
    networks = {},
    volumes = {},
    secrets = {},
    configs = {},
  } = JSON.parse(text)
  return {
    name,
    services: new Map(Object.entries(services)),
    networks: new Map(Object.entries(networks)),
    volumes: new Map(Object.entries(volumes)),
    secrets: new Map(Object.entries(secrets)),
    configs: new Map(Object.entries(configs)),
  }
}

export const replicasOf = ({ scale, deploy }: Service): number => scale ?? deploy?.replicas ?? 1

export const containerNamesOf = (project: Project, name: string): string[] => {
  const service = project.services.get(name) ?? {}
  if (service.container_name) return [service.container_name]
  return Array.from({ length: replicasOf(service) }, (_, at) =>
    [project.name, name, at + 1].join(project.separator ?? '-'),
  )
}

/** Swarm calls a service STACK_SERVICE. */
export const stackNamesOf = ({ name, services }: Project, service: string): string[] =>
  services.get(service)?.stack ? [`${name}_${service}`] : []

/** Returns the services without which this one cannot even be created, each with the key that says so. */
export const companionsOf = (service: Service): Record<'key' | 'companion', string>[] => [
  ...(['network_mode', 'pid', 'ipc'] as const).flatMap((key) => {
    const [kind, companion] = service[key]?.split(':') ?? []
    return kind === 'service' && companion ? { key, companion } : []
  }),
  ...(service.volumes_from ?? []).flatMap((text) =>
    text.startsWith('container:')
      ? []
      : { key: 'volumes_from', companion: text.replace(/:.*/, '') },
  ),
]

export const dependenciesOf = ({ services }: Project, name: string): [string, Dependency][] =>
  Object.entries(services.get(name)?.depends_on ?? {})

/** Adds the dependencies, direct or not, that are in `among`. */
export function withDependencies(
  project: Project,
  { names, among }: Record<'names' | 'among', readonly string[]>,
): string[] {
  const all = new Set(names)
  const candidates = new Set(among)
  for (const name of all)
    for (const [other] of dependenciesOf(project, name)) if (candidates.has(other)) all.add(other)
  return [...all]
}
