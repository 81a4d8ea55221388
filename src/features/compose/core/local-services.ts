/** Derives the state of this host's Compose services from their containers. */

import { isConfined, type NetworkDeclaration } from '../../../core/addresses/declared-networks.ts'
import type { ContainerKind } from '../../offers.ts'
import type { Standing } from './copies.ts'
import {
  dataWord,
  digestOf,
  fileWord,
  internalWord,
  labelledWord,
  serviceWord,
  standingWords,
} from './list.ts'

/** From the least ready to the most. A service has the state of its least ready container. */
const containerStates = [
  'failed',
  'restarting',
  'unhealthy',
  'stopped',
  'starting',
  'running',
  'healthy',
  'completed',
] as const
export type ContainerState = (typeof containerStates)[number]

export interface ComposeContainer {
  readonly id: string
  readonly project: string
  readonly service: string
  readonly isOneOff: boolean
  /** It may come from the image, and must not grant anything. */
  readonly declaration: NetworkDeclaration | undefined
  readonly state: ContainerState
  /** True if it writes to a volume or a folder. */
  readonly hasData: boolean
  /** The programs for which it has labels. */
  readonly labelReaders?: readonly string[]
}

export interface AssignedProject {
  readonly name: string
  /** The services for which this host has had a container, and which it has not been told to forget. */
  readonly services: readonly string[]
  /** The services of the file that belong on starling's network, on whichever host. */
  readonly members: readonly string[]
  /** True if the file's networks keep services apart, or from the outside. */
  readonly needsIsolation: boolean
  /** The services that a command has failed to create. The next `up` takes those that are still free. */
  readonly unfinished?: readonly string[]
  /** How the services with data stand to their copies on other hosts. */
  readonly standings?: readonly (Standing & { readonly service: string })[]
  /** Absent until a command of this version has read the file. */
  readonly file?: {
    /** A digest of what the services run. */
    readonly digest?: string
    /** The `nameWord` of each other name of its services. */
    readonly aliases?: readonly string[]
    readonly services: readonly FileService[]
    readonly internalNetworks: readonly string[]
  }
}

export interface FileService {
  readonly name: string
  /** A digest of its networks. */
  readonly networks: string
  readonly hasData: boolean
  readonly isGlobal: boolean
}

/** The services that a running command is about to create. */
export interface Reservation {
  readonly project: string
  readonly services: readonly string[]
  readonly state: 'tentative' | 'creating'
}

export const reservationLifetimeMs = 15_000

export interface LocalServices {
  readonly projects: readonly AssignedProject[]
  readonly reservations: readonly Reservation[]
  readonly containers: readonly ComposeContainer[]
}

/** The beginning of the salt in the labels that are written for a node. */
export const saltPrefixOf = (node: string): string => node.slice(-8)

export const isRunning = ({ state }: ComposeContainer): boolean =>
  !['stopped', 'failed', 'restarting', 'completed'].includes(state)

/**
 * Lists the services of this host, and those that another tool has started from a printed file. Those that plain
 * Compose runs are `plain`, so that no other host takes them for new.
 */
export function formatServiceLines(
  { projects, reservations, containers }: LocalServices,
  node: string,
): string[] {
  const lasting = containers.filter(({ isOneOff }) => !isOneOff)
  const byService = Map.groupBy(lasting, serviceWord)
  const written = new Map(
    projects.flatMap(({ name: project, file }) =>
      (file?.services ?? []).map((each) => [serviceWord({ project, service: each.name }), each]),
    ),
  )
  const standings = new Map(
    projects.flatMap(({ name: project, standings = [] }) =>
      standings.map((each) => [
        serviceWord({ project, service: each.service }),
        standingWords(each),
      ]),
    ),
  )
  const describe = (word: string): string => {
    const all = byService.get(word) ?? []
    const reachable = all.filter((container) => !isDetached(container, projects))
    const state = containerStates.find((each) => reachable.some((one) => one.state === each))
    const { hasData = false, isGlobal = false } = written.get(word) ?? {}
    const isSingle = !isGlobal && (hasData || all.some((each) => each.hasData))
    return [
      state ?? 'stopped',
      ...(isSingle ? [dataWord, ...(standings.get(word) ?? [])] : []),
    ].join(' ')
  }
  const wordsOf = (project: string, services: readonly string[]) =>
    services.map((service) => serviceWord({ project, service }))
  const printed = lasting.filter(({ declaration }) =>
    declaration?.salt?.startsWith(saltPrefixOf(node)),
  )
  const ours = [
    ...projects.flatMap(({ name, services }) => wordsOf(name, services)),
    ...printed.map(serviceWord),
  ]
  // The last entry for a service wins.
  const states = new Map([
    ...lasting.filter(isRunning).map((each) => [serviceWord(each), 'plain'] as const),
    ...reservations.flatMap(({ project, services, state }) =>
      wordsOf(project, services).map((word) => [word, state] as const),
    ),
    ...Array.from(new Set(ours), (word) => [word, describe(word)] as const),
  ])
  const formatLine = ([word, state]: readonly [string, string]): string => {
    const running = (byService.get(word) ?? []).filter(isRunning)
    const readers = new Set(running.flatMap(({ labelReaders = [] }) => labelReaders))
    return [word, state, ...Array.from(readers, labelledWord)].join(' ')
  }
  return [...Array.from(states, formatLine), ...projects.flatMap(formatFileLine)]
}

function formatFileLine({ name, file }: AssignedProject): string[] {
  if (!file?.services.length) return []
  const digests = file.services.map((each) => `${digestOf(each.name)}=${each.networks}`)
  const words = [
    ...file.internalNetworks.map(internalWord),
    ...(file.digest ? [`~${file.digest}`] : []),
  ]
  return [[fileWord(name), digests.join(';'), ...words].join(' ')]
}

/** True if the container should be a member, but was created by plain Compose. */
export function isDetached(
  container: ComposeContainer,
  projects: readonly AssignedProject[],
): boolean {
  const { services = [], members = [] } =
    projects.find(({ name }) => name === container.project) ?? {}
  const { service, declaration, isOneOff } = container
  return !declaration && !isOneOff && services.includes(service) && members.includes(service)
}

/** Returns the strictest kind among the containers. */
export function expectationFor(containers: readonly ComposeContainer[]): ContainerKind {
  const declarations = containers.flatMap(({ declaration }) => declaration ?? [])
  if (declarations.some(isConfined)) return 'internal'
  return declarations.length > 0 ? 'member' : 'plain'
}
