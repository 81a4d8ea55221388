/** Gives a new container what its service's definition cannot say, because it would differ between containers. */

import { hostname } from 'node:os'
import type { ContainerDefinition } from '../core/plan/container.ts'
import { hasFixedPort, isGlobal } from '../core/plan/stack.ts'
import { fillTemplates } from '../core/plan/templates.ts'
import { composeLabelOf } from '../list-containers.ts'
import type { Findings } from './findings.ts'
import { shareOnHost } from './selection.ts'

/** Names the host whose command has created a container on another. */
export const originLabel = 'starling-origin'

export function adaptContainer(found: Findings, written: ContainerDefinition): ContainerDefinition {
  const { project, host, status } = found
  const name = composeLabelOf(written, 'service') ?? ''
  const service = project.services.get(name)
  const definition =
    service && host.isRemote
      ? { ...written, Labels: { ...written.Labels, [originLabel]: hostname() } }
      : written
  if (!service?.stack) return definition
  const number = Number(composeLabelOf(written, 'container-number') ?? 1)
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
  const isPortTaken = number > 1 && hasFixedPort(service)
  return {
    ...definition,
    Hostname: fill(Hostname),
    Env: Env?.map(fill) ?? null,
    HostConfig: isPortTaken ? { ...HostConfig, PortBindings: {} } : HostConfig,
  }
}
