/** Refuses a command that must not run, and says how the others differ from a run on one host. */

import { CommandError } from '../../../cli/session.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import { admitsHost, pinnedHostOf } from '../core/plan/constraints.ts'
import { unseenLabelWarnings } from '../core/plan/label-readers.ts'
import {
  findMissingCompanion,
  findProtection,
  macAddressWarnings,
  networkWarnings,
} from '../core/plan/limits.ts'
import { isOn } from '../core/plan/networks.ts'
import { assignedServices } from '../core/plan/placement.ts'
import { replicasOf } from '../core/plan/project.ts'
import { describeWhereabouts, formatHosts } from '../core/plan/whereabouts.ts'
import { isDryRun, valuesOf } from './arguments.ts'
import type { Findings } from './findings.ts'
import { formatCommand, printNotice } from './notice.ts'
import { createsServices, type Selection } from './selection.ts'

export const refusal = (text: string): CommandError =>
  new CommandError('compose-refused', `nothing was changed, because ${text}`)

/** Names one thing that the file's networks forbid among the services that run anywhere. */
export const protectionOf = (
  { plan, active, placements }: Findings,
  { selected }: Selection,
): string | undefined =>
  findProtection(plan, [...active, ...selected, ...placements.map(({ service }) => service)])

export function assertRunnable(found: Findings, selection: Selection): void {
  const { invocation, project, survey, placements } = found
  const { selected, here } = selection
  if (found.docker.hasSwarmTasks && invocation.command !== 'config' && !isDryRun(invocation))
    throw refusal(
      `Swarm still runs ${project.name} on ${found.host.name}, with the same volumes: run docker stack rm ${project.name} first`,
    )
  const protection = protectionOf(found, selection)
  if (protection && survey.unprotected) throw refusal(`${protection}; ${survey.unprotected}`)
  const plaintext = createsContainers(invocation.command) && findUnencryptedNetwork(found, selected)
  if (plaintext)
    throw refusal(
      `the network ${plaintext} has the option encrypted, and the cluster would send plaintext: run starling set encrypt=required --open-firewall on all hosts, or remove the option`,
    )
  const missing = findMissingCompanion(project, { names: selected, here: [...here, ...selected] })
  if (missing && !['start', 'restart'].includes(invocation.command)) {
    const { service, key, companion } = missing
    const command = formatCommand(invocation, 'up', '-d', companion, service)
    throw refusal(`${key} ties ${service} to the host of ${companion}; there, run ${command}`)
  }
  const [judge] = valuesOf(invocation.options, 'exit-code-from').slice(-1)
  const hosts = placements.filter(({ service }) => service === judge)
  if (judge && hosts.length > 0 && !here.includes(judge))
    throw refusal(
      `--exit-code-from names ${judge}, which is on ${formatHosts(hosts)}: run it there`,
    )
}

export const createsContainers = (command: string): boolean =>
  command !== 'start' && command !== 'restart'

function findUnencryptedNetwork(
  { plan, project, status }: Findings,
  selected: readonly string[],
): string | undefined {
  if (status.encryption?.mode === 'required' && !status.staged.includes('encrypt')) return undefined
  const isUsed = (key: string) =>
    selected.some((name) => isOn(project.services.get(name) ?? {}, key))
  return plan.networks.find(
    ({ key, driver_opts = {}, fate }) =>
      'encrypted' in driver_opts && fate !== 'local' && isUsed(key),
  )?.key
}

/** Says what differs from a run on one host. That is news only for the services which the command gives to this host. */
export function printWarnings(found: Findings, selection: Selection): void {
  const { invocation, plan, project, active, placements, survey } = found
  const { command } = invocation
  const { named, selected } = selection
  if (!createsContainers(command)) {
    const absent = named.filter((name) => !selection.here.includes(name))
    describeWhereabouts(placements.filter(({ service }) => absent.includes(service))).forEach(
      printNotice,
    )
    return
  }
  const added = command === 'config' ? selected : selection.added
  const here = [...new Set([...selection.here, ...selected])]
  const remote = placements.filter(({ own }) => !own).map(({ service }) => service)
  const nowhere = active.filter((name) => !here.includes(name) && !remote.includes(name))
  const split = { here, elsewhere: [...new Set([...remote, ...nowhere])] }
  const warnings = [
    ...networkWarnings(plan, { ...split, here: added }),
    ...(createsServices(command) ? unseenLabelWarnings(project, split, survey) : []),
    ...macAddressWarnings(plan, added),
    ...(createsServices(command) && named.length === 0 ? misplacedNotices(found) : []),
    ...(named.length === 0 ? pinnedNotices(found, nowhere) : []),
  ]
  for (const text of warnings) printNotice(text)
}

/** Fails an `up` without names if it has left out a service that no host has, and that the file does not place. */
export async function assertNothingLeftOut(found: Findings, selection: Selection): Promise<void> {
  const { invocation, project, active, hostNames } = found
  if (!createsServices(invocation.command) || selection.named.length > 0) return
  const hostless = (placements: Findings['placements']) =>
    active.filter((name) => {
      const service = project.services.get(name) ?? {}
      const isPlaced =
        selection.here.includes(name) || placements.some((each) => each.service === name)
      return !isPlaced && replicasOf(service) > 0 && admitsHost(service, hostNames)
    })
  const names = hostless(found.placements).length > 0 ? hostless(await found.readPlacements()) : []
  if (names.length > 0)
    throw new CommandError(
      'compose-incomplete',
      `no host has ${formatShortList(names)}: on the host of your choice, run ${formatCommand(invocation, 'up', '-d', ...names)}`,
    )
}

const misplacedNotices = ({
  invocation,
  project,
  active,
  placements,
  hostNames,
}: Findings): string[] =>
  assignedServices(placements)
    .filter(
      (name) => active.includes(name) && !admitsHost(project.services.get(name) ?? {}, hostNames),
    )
    .map(
      (name) =>
        `${name} is left as it is, because its constraints exclude this host: move its data, and run ${formatCommand(invocation, 'down', name)}`,
    )

function pinnedNotices(
  { invocation, project, hostNames }: Findings,
  nowhere: readonly string[],
): string[] {
  const serviceOf = (name: string) => project.services.get(name) ?? {}
  const wanted = nowhere.filter(
    (name) => replicasOf(serviceOf(name)) > 0 && !admitsHost(serviceOf(name), hostNames),
  )
  return Array.from(
    Map.groupBy(wanted, (name) => pinnedHostOf(serviceOf(name)) ?? 'another host'),
    ([host, names]) =>
      `the file puts ${formatShortList(names)} on ${host}; there, run ${formatCommand(invocation, 'up', '-d')}`,
  )
}
