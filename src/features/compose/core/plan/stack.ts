/** Gives the keys of a stack file the meaning that they have in Swarm. */

import { dependenciesOf, type Project, replicasOf, type Service } from './project.ts'

/** The keys of `deploy` that Compose ignores. One of them makes a file a stack file. */
const swarmKeys = [
  ...['mode', 'labels', 'endpoint_mode', 'update_config', 'rollback_config'],
  ...['placement.constraints', 'placement.preferences', 'placement.max_replicas_per_node'],
  ...['restart_policy.delay', 'restart_policy.window'],
  ...['resources.reservations.cpus', 'resources.reservations.generic_resources'],
]

/** Returns any other project as it is. */
export function withSwarmMeaning(project: Project): Project {
  const needsSwarm = (service: Service) =>
    swarmKeys.some((path) => valueAt(service.deploy, path) !== undefined) ||
    service.ports?.some(({ mode }) => mode === 'host') ||
    ((service.deploy?.replicas ?? 1) > 1 && hasFixedPort(service))
  const isStack =
    [...project.networks.values()].some(({ driver }) => driver === 'overlay') ||
    [...project.services.values()].some(needsSwarm)
  if (!isStack) return project
  const jobs = jobsOf(project)
  const services = Array.from(
    project.services,
    ([name, service]) =>
      [name, asInSwarm(withNetworkMode(service, project), { isJob: jobs.includes(name) })] as const,
  )
  return { ...project, services: new Map(services) }
}

const valueAt = (root: unknown, path: string): unknown =>
  path.split('.').reduce((value, key) => Object(value)[key], root)

/** Swarm has no `network_mode`, so a stack file names Docker's own networks as external ones. */
function withNetworkMode(service: Service, project: Project): Service {
  const { networks = {}, ...rest } = service
  const names = Object.keys(networks).map((key) => project.networks.get(key)?.name)
  return /^(host|bridge)$/.test(names.join()) ? { ...rest, network_mode: names.join() } : service
}

function asInSwarm(service: Service, { isJob }: { isJob: boolean }): Service {
  const { deploy = {}, labels, provider, network_mode } = service
  if (provider) return service
  const { order, failure_action } = deploy.update_config ?? {}
  // A single container that stops first keeps its address, so it needs no other.
  const isBalanced =
    !isJob &&
    (replicasOf(service) > 1 ||
      isGlobal(service) ||
      order === 'start-first' ||
      failure_action === 'rollback' ||
      deploy.endpoint_mode !== undefined)
  const hasAddress = isBalanced && deploy.endpoint_mode !== 'dnsrr' && !network_mode
  return {
    ...service,
    labels: { ...(hasAddress && { 'starling.address': 'auto' }), ...labels, ...deploy.labels },
    restart: restartOf(service, { isJob }),
    stack: { isBalanced },
  }
}

function restartOf({ deploy = {}, restart }: Service, { isJob }: { isJob: boolean }): string {
  const { condition, max_attempts, window } = deploy.restart_policy ?? {}
  const limit = max_attempts && !window ? `:${max_attempts}` : ''
  if (condition === 'none') return 'no'
  if (condition === 'on-failure') return `on-failure${limit}`
  if (restart && !condition) return restart
  if (deploy.mode?.endsWith('-job')) return `on-failure${limit}`
  return isJob ? 'no' : 'unless-stopped'
}

/** The services that are meant to end. */
export const jobsOf = (project: Project): string[] =>
  [...project.services].flatMap(([name, { deploy }]) => [
    ...(deploy?.mode?.endsWith('-job') ? [name] : []),
    ...dependenciesOf(project, name).flatMap(([other, { condition }]) =>
      condition === 'service_completed_successfully' ? other : [],
    ),
  ])

export const isGlobal = ({ deploy }: Service): boolean =>
  deploy?.mode?.startsWith('global') ?? false

/** The replicas of one host. `firstSlot` counts across hosts, from 1. */
export type Share = Record<'replicas' | 'firstSlot', number>

/** In a stack file, `replicas` counts for all of a service's `nodes` together. Each gets at least one. */
export function shareOf(service: Service, nodes: readonly string[], self: string): Share {
  const total = replicasOf(service)
  if (!service.stack || service.scale !== undefined || isGlobal(service) || total === 0)
    return { replicas: total, firstSlot: 1 }
  const all = [...new Set([...nodes, self])].sort()
  const counts = all.map((_, at) => Math.max(1, Math.ceil((total - at) / all.length)))
  const before = counts.slice(0, all.indexOf(self))
  return {
    replicas: counts[before.length] ?? 1,
    firstSlot: before.reduce((sum, each) => sum + each, 1),
  }
}

export interface UpdatePolicy {
  readonly startsFirst: boolean
  readonly rollsBack: boolean
  /** 0 stands for all replicas at once. */
  readonly parallelism: number
  readonly delayMs: number
  readonly monitorMs: number
}

export function updatePolicyOf(service: Service): UpdatePolicy {
  const config = service.deploy?.update_config ?? {}
  return {
    startsFirst: config.order === 'start-first' && findExclusiveKey(service) === undefined,
    rollsBack: config.failure_action === 'rollback',
    parallelism: config.parallelism ?? 1,
    delayMs: parseDurationMs(config.delay),
    monitorMs: parseDurationMs(config.monitor),
  }
}

export const hasFixedPort = ({ ports = [] }: Service): boolean =>
  ports.some(({ published = '' }) => /^[1-9]\d*$/.test(published))

/** Names a key that keeps a service's old and new container from running side by side. */
export function findExclusiveKey(service: Service): string | undefined {
  if (hasFixedPort(service)) return 'ports'
  return [service, ...Object.values(service.networks ?? {})]
    .flatMap((each) => Object.keys(each ?? {}))
    .find((key) => /^(mac_address|ipv[46]_address|pre_stop)$/.test(key))
}

/** Reads a duration as Compose prints it, such as `1m30s`. Parts of a millisecond count as none. */
export function parseDurationMs(text = ''): number {
  const parts = [...text.matchAll(/([\d.]+)(h|ms|m|s)/g)]
  const msIn = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 }
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * msIn[unit as 'h'], 0)
}
