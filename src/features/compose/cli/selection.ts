/** Works out which services a command means on this host. */

import { admitsHost } from '../core/plan/constraints.ts'
import { assignedServices, defaultServices, isAssigned } from '../core/plan/placement.ts'
import { replicasOf, withDependencies } from '../core/plan/project.ts'
import { type Share, shareOf } from '../core/plan/stack.ts'
import { composeLabelOf } from '../list-containers.ts'
import {
  hasFlag,
  type Invocation,
  type Option,
  serviceIn,
  servicesNamedIn,
  valuesOf,
  withoutOptions,
} from './arguments.ts'
import type { Findings } from './findings.ts'

export interface Selection {
  readonly named: readonly string[]
  /** The services that the command is about. */
  readonly selected: readonly string[]
  /** The services that get their first container here. */
  readonly added: readonly string[]
  /** The selected services, with the dependencies that Compose starts for them here. */
  readonly present: readonly string[]
  /** All services of this host, after the command. */
  readonly here: readonly string[]
  /** The command's options, without those about services that it would start on one host, but not here. */
  readonly options: readonly Option[]
}

export const createsServices = (command: string): boolean =>
  ['up', 'create', 'scale', 'watch'].includes(command)

/** `lost` are the services that another host has taken meanwhile. */
export function selectServices(found: Findings, lost: readonly string[] = []): Selection {
  const { invocation, project, placements, hostNames } = found
  const { command, options } = invocation
  const named = servicesNamedIn(invocation)
  const scales = scalesIn(invocation)
  const serviceOf = (name: string) => project.services.get(name) ?? {}
  const hasContainers = (name: string) => (scales.get(name) ?? replicasOf(serviceOf(name))) !== 0
  const assigned = assignedServices(placements).filter((name) => project.services.has(name))
  const mentioned = [
    ...scales.keys(),
    ...valuesOf(options, 'exit-code-from'),
    ...found.survey.unfinished,
    ...newInFile(found),
  ].filter(hasContainers)
  const selected =
    named.length > 0 ? named : byDefault(found, mentioned).filter((name) => !lost.includes(name))
  const creates = createsServices(command)
  const added = selected.filter(
    (name) => creates && !assigned.includes(name) && hasContainers(name),
  )
  // A service that its constraint has sent away must not come back as a dependency.
  const staying = assigned.filter((name) => !creates || admitsHost(serviceOf(name), hostNames))
  const here =
    command === 'config' ? selected : [...new Set([...staying, ...(creates ? selected : [])])]
  const among = hasFlag(options, 'no-deps') ? [] : here
  const present = withDependencies(project, { names: selected, among })
  const onOneHost = withDependencies(project, {
    names: named.length > 0 ? named : found.active,
    among: hasFlag(options, 'no-deps') ? [] : [...project.services.keys()],
  })
  // Compose knows the flag only for these, and starling for all.
  const takesYes = command === 'up' || command === 'create'
  const absent = onOneHost.filter((name) => !present.includes(name))
  return {
    named,
    selected,
    added,
    present,
    here,
    options: localOptions(takesYes ? options : withoutOptions(options, 'yes', 'y'), {
      present,
      absent,
    }),
  }
}

const scalesIn = ({ command, operands, options }: Invocation): Map<string, number> =>
  new Map(
    (command === 'scale' ? operands : valuesOf(options, 'scale')).map((each) => [
      serviceIn(each),
      Number(each.replace(/^[^=]*=/, '')),
    ]),
  )

export function shareOnHost(found: Findings, name: string): Share {
  const { invocation, project, placements, status } = found
  const share = shareOf(
    project.services.get(name) ?? {},
    placements.flatMap((each) => (each.service === name && isAssigned(each) ? each.node : [])),
    status.node,
  )
  return { ...share, replicas: scalesIn(invocation).get(name) ?? share.replicas }
}

export const newInFile = ({ project, survey: { knownServices } }: Findings): string[] =>
  [...project.services.keys()].filter(
    (name) => knownServices.length > 0 && !knownServices.includes(name),
  )

function byDefault(found: Findings, mentioned: readonly string[]): readonly string[] {
  const { invocation, project, active, placements, docker } = found
  if (invocation.command === 'config') return active
  if (createsServices(invocation.command))
    return defaultServices(project, found, { active, mentioned })
  const local = [
    ...assignedServices(placements),
    ...docker.containers.map((each) => composeLabelOf(each, 'service')),
  ]
  return active.filter((name) => local.includes(name))
}

/** Compose refuses `--scale` and `--attach` for a service that it is not starting. */
function localOptions(
  options: readonly Option[],
  { present, absent }: Record<'present' | 'absent', readonly string[]>,
): Option[] {
  const kept = options.filter(
    ({ name, value = '' }) =>
      !(name === 'scale' || name === 'attach') || !absent.includes(serviceIn(value)),
  )
  const attachesToNone =
    valuesOf(options, 'attach').length > 0 && valuesOf(kept, 'attach').length === 0
  return [
    ...kept,
    ...(attachesToNone ? present : []).map((value) => ({ name: 'no-attach', value })),
  ]
}
