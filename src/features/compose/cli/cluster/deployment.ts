/** Works out which services a command puts on which hosts, and which it takes off. */

import { CommandError } from '../../../../cli/session.ts'
import { formatShortList } from '../../../../core/text/format-list.ts'
import { CodedError } from '../../../../ports/errors.ts'
import { ignoreNotFound } from '../../../docker/docker-client.ts'
import { isDataMount } from '../../core/data-mounts.ts'
import {
  type Assignment,
  assignHosts,
  findLeaving,
  tiedServices,
} from '../../core/plan/assignment.ts'
import { admitsHost, isNamed, pinnedHostOf } from '../../core/plan/constraints.ts'
import { isOnNetwork } from '../../core/plan/limits.ts'
import { isAssigned, type ServicePlacement } from '../../core/plan/placement.ts'
import { replicasOf, withDependencies } from '../../core/plan/project.ts'
import { isGlobal } from '../../core/plan/stack.ts'
import { composeLabelOf, dataMountsOf } from '../../list-containers.ts'
import { hasFlag } from '../arguments.ts'
import { refusal } from '../checks.ts'
import type { Risk } from '../consent.ts'
import type { Findings } from '../findings.ts'
import { formatCommand } from '../notice.ts'
import { removedOrphans } from '../orphans.ts'
import type { ClusterHosts } from './cluster-hosts.ts'

export interface Deployment {
  readonly assignment: Assignment
  readonly leaving: readonly ServicePlacement[]
  readonly risks: readonly Risk[]
}

/** `home` describes this host. */
export async function planDeployment(home: Findings, hosts: ClusterHosts): Promise<Deployment> {
  const { project, placements, invocation } = home
  const { services, wanted, drained } = readRequest(home, hosts)
  const risks: Risk[] = []
  for (const name of services.filter((each) => !wanted.has(each))) {
    const holders = await findVolumes(home, hosts, name, risks)
    if (holders.length > 0) wanted.set(name, holders)
  }
  const nodes = hosts.nodes.filter(({ id }) => id !== drained)
  const assignment = assignHosts(project, services, { nodes, placements, wanted })
  for (const [name, chosen] of assignment) {
    const service = project.services.get(name) ?? {}
    const constraints = service.deploy?.placement?.constraints?.join(', ')
    if (chosen.length === 0 && !(drained && isGlobal(service)))
      throw refusal(
        constraints
          ? `no ${drained ? 'other ' : ''}host meets the constraints of ${name} (${constraints}): change them, to a name that starling peers shows`
          : `${name} has no other host to go to: add one`,
      )
    const lacking = wanted.get(name)?.filter((node) => !chosen.includes(node)) ?? []
    const isPlaced = isGlobal(service) || (lacking.length > 0 && constraints)
    if (invocation.command === 'move' && isPlaced)
      throw refusal(
        `the file places ${name}: change that, and run ${formatCommand(invocation, 'up', '-d')}`,
      )
  }
  const all = placements.map((each) => ({ ...each, own: true }))
  const orphans = removedOrphans({ ...home, placements: all }).map((name) => [name, []] as const)
  return {
    assignment,
    risks,
    leaving: findLeaving(new Map([...assignment, ...orphans]), placements),
  }
}

function readRequest({ project, placements, invocation, active }: Findings, hosts: ClusterHosts) {
  const { command, operands, options } = invocation
  const wanted = new Map<string, readonly string[]>()
  const nodeNamed = (name: string): string => {
    const node = hosts.nodes.find(({ names, id }) => id === name || isNamed(names, name))
    if (node) return node.id
    throw new CommandError('usage', `no host is called ${name}: starling peers lists them`)
  }
  const [last = ''] = operands.slice(-1)
  if (command === 'up') {
    const among = hasFlag(options, 'no-deps') ? [] : [...project.services.keys()]
    const all = withDependencies(project, { names: operands.length > 0 ? operands : active, among })
    const isWanted = (name: string) =>
      replicasOf(project.services.get(name) ?? {}) > 0 ||
      placements.some(({ service }) => service === name) ||
      options.some(({ value }) => value?.startsWith(`${name}=`))
    return { services: all.filter(isWanted), wanted }
  }
  if (command === 'move' ? operands.length < 2 : operands.length !== 1)
    throw new CommandError('usage', 'write move SERVICE... HOST[,HOST...], or drain HOST')
  if (command === 'move') {
    const services = operands.slice(0, -1)
    const left = services
      .flatMap((name) => tiedServices(project, name))
      .filter(
        (name) => !services.includes(name) && placements.some(({ service }) => service === name),
      )
    if (left.length > 0)
      throw refusal(
        `${formatShortList(services)} must stay with ${formatShortList(left)}: run ${formatCommand(invocation, 'move', ...new Set([...services, ...left]), last)}`,
      )
    for (const name of services) wanted.set(name, last.split(',').map(nodeNamed))
    return { services, wanted }
  }
  const drained = nodeNamed(last)
  const services = placements.flatMap((each) =>
    each.node === drained && isAssigned(each) ? each.service : [],
  )
  const unknown = services.filter((name) => !project.services.has(name))
  if (unknown.length > 0)
    throw refusal(
      `the file lacks ${formatShortList(unknown)}: first run ${formatCommand(invocation, 'up', '-d', '--remove-orphans')}`,
    )
  return { services, wanted, drained }
}

/** Swarm has chosen a service's host, and only the volumes still tell which. */
async function findVolumes(
  { project, placements, invocation }: Findings,
  hosts: ClusterHosts,
  name: string,
  risks: Risk[],
): Promise<string[]> {
  const service = project.services.get(name) ?? {}
  const volumes = (service.volumes ?? []).flatMap(({ type, source = '' }) => {
    const volume = type === 'volume' ? project.volumes?.get(source) : undefined
    return volume && !isOnNetwork(volume) ? (volume.name ?? []) : []
  })
  const isNew = !placements.some((each) => each.service === name && isAssigned(each))
  if (!service.stack || !isNew || volumes.length === 0 || isGlobal(service)) return []
  const pinned = hosts.nodes.find(
    ({ names }) => pinnedHostOf(service) && admitsHost(service, names),
  )
  const fix = pinned
    ? 'name the host of the data in the constraint'
    : `choose with ${formatCommand(invocation, 'move', name, 'HOST')}`
  const search = async (id: string): Promise<string[]> => {
    const { engine } = (await hosts.open(id)).host
    const found = volumes.map((each) =>
      ignoreNotFound(engine.call('GET', `/volumes/${encodeURIComponent(each)}`)),
    )
    return (await Promise.all(found)).some(Boolean) ? [id] : []
  }
  const unknown = (id: string) => (thrown: unknown) => {
    if (!(thrown instanceof CodedError)) throw thrown
    risks.push({
      cause: `${hosts.nameOf(id)} may have the volumes of ${name}, and cannot be asked (${thrown.message})`,
      fix,
    })
    return []
  }
  if (pinned && (await search(pinned.id)).length > 0) return []
  const holders = (
    await Promise.all(hosts.nodes.map(({ id }) => search(id).catch(unknown(id))))
  ).flat()
  const admitted = hosts.nodes.filter(
    ({ id, names }) => holders.includes(id) && admitsHost(service, names),
  )
  if (holders.length <= 1 && admitted.length === holders.length) return holders
  const cause = `${formatShortList(holders.map((id) => hosts.nameOf(id)))} may have the data of ${name}`
  if (!pinned) throw refusal(`${cause}: ${fix}`)
  risks.push({ cause, fix })
  return []
}

/** `found` describes the host that the copy leaves. */
export function findAbandonedData(found: Findings, copy: ServicePlacement): Risk[] {
  const { project, docker } = found
  const service = project.services.get(copy.service)
  const shared = [...(project.volumes?.values() ?? [])].filter(isOnNetwork).map(({ name }) => name)
  const written = (service?.volumes ?? []).filter(isDataMount).map(({ source = '', target }) => {
    const volume = project.volumes?.get(source)
    return volume?.name ?? (source || target)
  })
  const mounted = docker.containers
    .filter((each) => composeLabelOf(each, 'service') === copy.service)
    .flatMap(dataMountsOf)
    .map(({ Name, Source }) => Name ?? Source)
  const local = (mounted.length > 0 ? mounted : written).filter((each) => !shared.includes(each))
  if (!service || isGlobal(service) || local.length === 0) return []
  const cause = `the data of ${copy.service} would stay on ${copy.nodeName} (${formatShortList([...new Set(local)])}), unless you have stopped the service and copied it`
  return [{ cause, fix: 'leave the service there' }]
}
