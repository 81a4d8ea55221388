/** Reads the keys of `deploy` that a Swarm stack file brings, and that Compose ignores. */

import { formatShortList } from '../../../../core/text/format-list.ts'
import type { Project, Service } from './project.ts'

interface HostConstraint {
  readonly host: string
  readonly isWanted: boolean
}

export const isGlobal = ({ deploy }: Service): boolean =>
  deploy?.mode?.startsWith('global') ?? false

/** `hostNames` are the names under which this host is known. As in Swarm, their case does not matter. */
export const admitsHost = (service: Service, hostNames: readonly string[]): boolean =>
  hostConstraintsOf(service).every(
    ({ host, isWanted }) =>
      hostNames.some((each) => each.toLowerCase() === host.toLowerCase()) === isWanted,
  )

export const pinnedHostOf = (service: Service): string | undefined =>
  hostConstraintsOf(service).find(({ isWanted }) => isWanted)?.host

export const unknownConstraintsOf = ({ deploy }: Service): string[] =>
  (deploy?.placement?.constraints ?? []).filter((text) => !parseConstraint(text))

export function deployWarnings({ services }: Project, names: readonly string[]): string[] {
  const ignored = names.flatMap((name) =>
    ignoredKeysOf(services.get(name) ?? {}).map((key) => ({ name, key })),
  )
  return Array.from(
    Map.groupBy(ignored, ({ key }) => key),
    ([key, all]) =>
      `${key} has no effect without Swarm (${formatShortList(all.map(({ name }) => name))})`,
  )
}

const hostConstraintsOf = ({ deploy }: Service): HostConstraint[] =>
  (deploy?.placement?.constraints ?? []).flatMap((text) => parseConstraint(text) ?? [])

function parseConstraint(text: string): HostConstraint | undefined {
  const [, operator, host] = /^\s*node\.hostname\s*([=!]=)\s*(\S+)\s*$/i.exec(text) ?? []
  return host ? { host, isWanted: operator === '==' } : undefined
}

const swarmKeys = [
  'endpoint_mode',
  'labels',
  'placement.max_replicas_per_node',
  'placement.preferences',
  'resources.reservations.cpus',
  'resources.reservations.generic_resources',
  'restart_policy.delay',
  'restart_policy.window',
  'rollback_config',
  'update_config',
]

function ignoredKeysOf({ deploy = {} }: Service): string[] {
  const valueAt = (path: string) =>
    path.split('.').reduce<unknown>((value, key) => Object(value)[key], deploy)
  return [
    ...swarmKeys.filter((path) => valueAt(path) !== undefined).map((path) => `deploy.${path}`),
    ...(deploy.mode?.endsWith('-job') ? [`the job in deploy.mode: ${deploy.mode}`] : []),
  ]
}
