/** The parts of a project that concern its network, as `docker compose config` prints them. */

export interface Project {
  readonly name: string
  readonly services: ReadonlyMap<string, Service>
  /** By their keys in the file. */
  readonly networks: ReadonlyMap<string, Network>
  readonly volumes?: ReadonlyMap<string, object>
  /** Joins the parts of a container's name. It is `_` with `--compatibility`. */
  readonly separator?: '-' | '_'
}

/** Each container has a link for each name of its project, so Docker's memory grows with the square of this number. */
export const servicesMax = 500

export interface Service {
  readonly image?: string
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
  readonly ports?: readonly { readonly host_ip?: string; readonly target?: number }[]
  readonly volumes?: readonly Volume[]
  readonly configs?: readonly { readonly target?: string }[]
  readonly secrets?: readonly { readonly target?: string }[]
  readonly restart?: string
  readonly volumes_from?: readonly string[]
  readonly privileged?: boolean
  readonly cap_add?: readonly string[]
}

export interface Deploy {
  readonly replicas?: number
  readonly mode?: string
  readonly placement?: { readonly constraints?: readonly string[] }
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
  readonly enable_ipv6?: boolean
  readonly driver?: string
  readonly driver_opts?: Readonly<Record<string, string>>
  readonly ipam?: { readonly config?: readonly object[] }
}

export function parseProject(json: string): Project {
  // Compose doubles each `$`, so that it can read its output again.
  const text = json.replaceAll('$$', () => '$')
  const { name, services = {}, networks = {}, volumes = {} } = JSON.parse(text)
  return {
    name,
    services: new Map(Object.entries(services)),
    networks: new Map(Object.entries(networks)),
    volumes: new Map(Object.entries(volumes)),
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
