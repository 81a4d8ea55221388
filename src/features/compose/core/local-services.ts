/** Derives the state of this host's Compose services from their containers. */

import { isConfined, type NetworkDeclaration } from '../../../core/addresses/declared-networks.ts'
import type { ContainerKind } from '../../offers.ts'
import { serviceWord } from './list.ts'

/** From the least ready to the most. A service has the state of its least ready container. */
const containerStates = [
  'failed',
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
}

export interface AssignedProject {
  readonly name: string
  /** The services that this host has been given. */
  readonly services: readonly string[]
  /** The services of the file that belong on starling's network, on whichever host. */
  readonly members: readonly string[]
  /** True if the file's networks keep services apart, or from the outside. */
  readonly needsIsolation: boolean
}

export interface LocalServices {
  readonly projects: readonly AssignedProject[]
  readonly containers: readonly ComposeContainer[]
}

/** The beginning of the salt in the labels that are written for a node. */
export const saltPrefixOf = (node: string): string => node.slice(-8)

export const isRunning = ({ state }: ComposeContainer): boolean =>
  !['stopped', 'failed', 'completed'].includes(state)

/**
 * Lists the services that this host was given, and those that another tool has started from a printed file. Those that
 * plain Compose runs are `plain`, so that no other host takes them for new.
 */
export function formatServiceLines(
  { projects, containers }: LocalServices,
  node: string,
): string[] {
  const lasting = containers.filter(({ isOneOff }) => !isOneOff)
  const assigned = projects.flatMap(({ name, services }) =>
    services.map((service) => ({ project: name, service })),
  )
  const printed = lasting.filter(({ declaration }) =>
    declaration?.salt?.startsWith(saltPrefixOf(node)),
  )
  const reachable = Map.groupBy(
    lasting.filter((container) => !isDetached(container, projects)),
    serviceWord,
  )
  const ours = new Set([...assigned, ...printed].map(serviceWord))
  return Array.from(new Set([...ours, ...lasting.filter(isRunning).map(serviceWord)]), (word) => {
    if (!ours.has(word)) return `${word} plain`
    const state = containerStates.find((each) =>
      reachable.get(word)?.some((one) => one.state === each),
    )
    return `${word} ${state ?? 'stopped'}`
  })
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

/** Returns the strictest kind among the containers that their MAC address does not give away. */
export function expectationFor(containers: readonly ComposeContainer[]): ContainerKind {
  const declarations = containers.flatMap(({ declaration }) =>
    declaration && !declaration.mac ? declaration : [],
  )
  if (declarations.some(isConfined)) return 'internal'
  return declarations.length > 0 ? 'member' : 'plain'
}
