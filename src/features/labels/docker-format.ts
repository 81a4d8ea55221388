/** Describes a shared container as Docker's API would, with no more than the list has. */

import { hash } from 'node:crypto'
import { memoized } from '../../core/step/memoized.ts'
import { composeLabelKey } from '../docker/workload.ts'
import type { ListedContainer } from './core/directory.ts'
import { isUnderPrefix } from './core/list.ts'

/** Traefik picks any of a container's networks, so there is only one. */
export const network = { Name: 'starling', Id: hash('sha256', 'starling') } as const

/** A client hides one of two containers with the same id, so no host may choose it. */
export const idOf = memoized(({ node, addresses, name }: ListedContainer): string =>
  hash('sha256', [node, addresses[0]?.text, name].join(' ')),
)

/** Traefik balances the containers of one Compose service. */
export function labelsOf({
  labels,
  project,
  service,
  nodeName,
}: ListedContainer): Record<string, string> {
  // For an ordinary object, V8 would keep a hidden class for each container's keys.
  const all: Record<string, string> = Object.create(null)
  for (const [key, value] of labels) all[key] = value
  if (project) all[composeLabelKey('project')] = project
  if (service) all[composeLabelKey('service')] = service
  all['starling.host'] = nodeName
  return all
}

/** An element of `/containers/json`. */
export const summaryOf = (container: ListedContainer): object => ({
  Id: idOf(container),
  Names: [`/${container.name}`],
  // Uptime Kuma recognizes Docker by this field.
  ImageID: '',
  Labels: labelsOf(container),
  State: 'running',
  Status: container.health ? `Up (${container.health})` : 'Up',
  Ports: container.ports
    .map((port) => port.split('/'))
    .map(([number, Type]) => ({ PrivatePort: Number(number), Type })),
  HostConfig: { NetworkMode: network.Name },
  NetworkSettings: { Networks: networksOf(container) },
})

/** The answer to `/containers/ID/json`. Traefik reads `Running` before 3.6, and `Status` since. */
export const detailsOf = (
  container: ListedContainer,
  { isServed, isOnLoopback }: Record<'isServed' | 'isOnLoopback', boolean>,
): object => ({
  Id: idOf(container),
  Name: `/${container.name}`,
  State: {
    Status: 'running',
    Running: true,
    ...(container.health && { Health: { Status: container.health } }),
  },
  Config: { Labels: isServed ? labelsOf(container) : labelsThatDisable(container) },
  HostConfig: { NetworkMode: isOnLoopback ? 'host' : network.Name },
  NetworkSettings: {
    Ports: Object.fromEntries(container.ports.map((port) => [port, null])),
    Networks: networksOf(container),
  },
})

/** Unless it is told otherwise, Traefik gives a route to any container, even to one without its labels. */
const labelsThatDisable = (container: ListedContainer): Record<string, string> =>
  labelsOf({
    ...container,
    labels: [
      ...container.labels.filter((label) => !isUnderPrefix(label, 'traefik')),
      ['traefik.enable', 'false'],
    ],
  })

/** Prometheus reads only `IPAddress`, so that has the IPv6 address if there is no other. */
const networksOf = ({ addresses }: ListedContainer): object => ({
  [network.Name]: {
    NetworkID: network.Id,
    IPAddress: addresses[0]?.text,
    GlobalIPv6Address: addresses.find(({ family }) => family === 6)?.text ?? '',
  },
})

/** An element of `/events`. Traefik ignores `stop`. */
export function eventOf(Action: 'start' | 'die', container: ListedContainer | undefined): object {
  const Actor = {
    ID: container ? idOf(container) : '',
    Attributes: { name: container?.name ?? '' },
  }
  return { Type: 'container', Action, Actor, time: Math.floor(Date.now() / 1_000) }
}
