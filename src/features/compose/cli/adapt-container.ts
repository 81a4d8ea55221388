/** Gives a new container what its service's definition cannot say, because it would differ between containers. */

import { hostname } from 'node:os'
import type { ContainerDefinition } from '../core/plan/container.ts'
import { hasFixedPort, isGlobal } from '../core/plan/stack.ts'
import { findStackLimits } from '../core/plan/stack-limits.ts'
import { fillTemplates } from '../core/plan/templates.ts'
import { composeLabelOf, type ListedContainer, serviceOf } from '../list-containers.ts'
import type { Findings } from './findings.ts'
import { shareOnHost } from './selection.ts'

/** Names the host whose command has created a container on another. */
export const originLabel = 'starling-origin'
/** Lists the limits of a stack file that the operator has accepted, so that the next command does not ask again. */
const acceptedLabel = 'starling-accepted'
/** Marks a replica that leaves its service's fixed ports to another. */
const unpublishedLabel = 'starling-unpublished'

export function adaptContainer(found: Findings, written: ContainerDefinition): ContainerDefinition {
  const { project, host, status } = found
  const name = serviceOf(written)
  const service = project.services.get(name)
  const definition =
    service && host.isRemote
      ? { ...written, Labels: { ...written.Labels, [originLabel]: hostname() } }
      : written
  if (!service?.stack) return definition
  const number = numberOf(written)
  const fill = (text: string) =>
    fillTemplates(text, {
      'Node.Hostname': host.name,
      'Node.ID': status.node,
      'Service.Name': `${project.name}_${name}`,
      'Task.Slot': isGlobal(service)
        ? status.node
        : `${shareOnHost(found, name).firstSlot + number - 1}`,
    })
  const { Hostname = '', Env, HostConfig } = definition
  const isPortTaken =
    hasFixedPort(service) &&
    !isOneOff(written) &&
    number !== publisherOf(found, name) &&
    shareOnHost(found, name).replicas > 1
  const accepted = limitsOf(found, name).map(({ cause }) => cause)
  return {
    ...definition,
    Labels: {
      ...definition.Labels,
      ...(accepted.length > 0 && { [acceptedLabel]: accepted.join('\n') }),
      ...(isPortTaken && { [unpublishedLabel]: 'true' }),
    },
    Hostname: fill(Hostname),
    Env: Env?.map(fill) ?? null,
    HostConfig: isPortTaken ? { ...HostConfig, PortBindings: {} } : HostConfig,
  }
}

export function findNewStackLimits(found: Findings, name: string): ReturnType<typeof limitsOf> {
  const accepted = replicasIn(found, name).flatMap(
    ({ Labels }) => Labels?.[acceptedLabel]?.split('\n') ?? [],
  )
  return limitsOf(found, name).filter(({ cause }) => !accepted.includes(cause))
}

const limitsOf = (found: Findings, name: string) =>
  findStackLimits(name, found.project.services.get(name) ?? {}, shareOnHost(found, name).replicas)

/** Returns the number of the replica that has the fixed ports, or else of the first that the command creates. */
function publisherOf(found: Findings, name: string): number {
  const all = replicasIn(found, name).toSorted((a, b) => numberOf(a) - numberOf(b))
  const numbers = all.map(numberOf)
  const { replicas } = shareOnHost(found, name)
  const holder = all.find(({ Labels }) => !Labels?.[unpublishedLabel])
  if (holder) return numberOf(holder)
  return all.length < replicas ? Math.max(0, ...numbers) + 1 : Math.min(...numbers)
}

type Labelled = Partial<Pick<ListedContainer, 'Labels'>>

const replicasIn = ({ docker }: Findings, name: string): ListedContainer[] =>
  docker.containers.filter((each) => serviceOf(each) === name && !isOneOff(each))

const isOneOff = (container: Labelled): boolean => composeLabelOf(container, 'oneoff') === 'True'

const numberOf = (container: Labelled): number =>
  Number(composeLabelOf(container, 'container-number') ?? 1)
