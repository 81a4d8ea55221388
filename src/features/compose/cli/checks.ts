/** Refuses a command that must not run, and says how the others differ from a run on one host. */

import { createInterface } from 'node:readline/promises'
import { isatty } from 'node:tty'
import { CommandError } from '../../../cli/session.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import { hasData } from '../core/plan/file-summary.ts'
import { unseenLabelWarnings } from '../core/plan/label-readers.ts'
import {
  dockerWarnings,
  findMissingCompanion,
  findProtection,
  warningsAbout,
} from '../core/plan/limits.ts'
import { assignedServices } from '../core/plan/placement.ts'
import { replicasOf } from '../core/plan/project.ts'
import { admitsHost, deployWarnings, isGlobal, pinnedHostOf } from '../core/plan/stack.ts'
import { describeWhereabouts, formatHosts } from '../core/plan/whereabouts.ts'
import { isChosenName, isMisled, precedesSearchDomains } from '../core/search-domains.ts'
import { composeLabelOf, listedDeclarationOf } from '../list-containers.ts'
import { hasFlag, isDryRun, valuesOf } from './arguments.ts'
import type { Findings } from './findings.ts'
import { formatCommand, printNotice } from './notice.ts'
import { createsServices, type Selection } from './selection.ts'

const refusal = (text: string): CommandError =>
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
  const protection = protectionOf(found, selection)
  if (protection && survey.unprotected) throw refusal(`${protection}; ${survey.unprotected}`)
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

/** Warns of each service whose data is also on another host. In a terminal, a new copy needs the operator's consent. */
export async function confirmSecondCopies(found: Findings, selection: Selection): Promise<void> {
  const { invocation, compose } = found
  const copies = findSecondCopies(found, selection)
  for (const { text } of copies) printNotice(text)
  const asks = isatty(0) && isatty(2) && !hasFlag(invocation.options, 'yes', 'y')
  if (!asks || isDryRun(invocation) || !copies.some(({ isNew }) => isNew)) return
  // The terminal stays as it is, so that Ctrl-C remains a signal.
  using lines = createInterface({ input: process.stdin, output: process.stderr, terminal: false })
  const endOfInput = new Promise<string>((resolve) => lines.on('close', () => resolve('')))
  const question = lines.question('Start it here too? [y/N] ', { signal: compose.interruption })
  const answer = await Promise.race([question.catch(() => ''), endOfInput])
  compose.interruption.throwIfAborted()
  if (!/^\s*y(es)?\s*$/i.test(answer)) throw refusal('the data is on another host')
}

function findSecondCopies(
  { invocation, project, placements }: Findings,
  { present, added }: Selection,
): { service: string; text: string; isNew: boolean }[] {
  const isRun = invocation.command === 'run'
  if (invocation.command === 'config' || invocation.command === 'restart') return []
  const assigned = assignedServices(placements)
  return present.flatMap((service) => {
    const written = project.services.get(service) ?? {}
    const others = placements.filter((each) => each.service === service && !each.own)
    const keepsData = hasData(written) || others.some((each) => each.hasData)
    if (others.length === 0 || !keepsData || isGlobal(written)) return []
    const hosts = formatHosts(others)
    if (assigned.includes(service))
      return {
        service,
        isNew: false,
        text: `${service} is also on ${hosts}, with separate volumes`,
      }
    const isNew = added.includes(service)
    const text = `${service} is on ${hosts}, and its data stays there: a container here gets separate volumes, which may be empty`
    return isNew || isRun ? { service, isNew, text } : []
  })
}

export function printWarnings(found: Findings, selection: Selection): void {
  const { invocation, plan, project, active, placements, survey } = found
  const { command } = invocation
  const { named, selected } = selection
  const warned = findSecondCopies(found, selection).map(({ service }) => service)
  const met = (named.length > 0 ? named : active).filter((name) => !warned.includes(name))
  const whereabouts = describeWhereabouts(placements.filter(({ service }) => met.includes(service)))
  for (const text of command === 'config' ? [] : whereabouts) printNotice(text)
  if (command === 'start' || command === 'restart') return
  const here = [...new Set([...selection.here, ...selected])]
  const remote = placements.filter(({ own }) => !own).map(({ service }) => service)
  const nowhere = active.filter((name) => !here.includes(name) && !remote.includes(name))
  const split = { here, elsewhere: [...new Set([...remote, ...nowhere])] }
  const warnings = [
    ...warningsAbout(plan, split),
    ...(createsServices(command) ? unseenLabelWarnings(project, split, survey) : []),
    ...dockerWarnings(plan, { here: selected, isPrinted: command === 'config' }),
    ...deployWarnings(project, selected),
    ...encryptionWarnings(found),
    ...hiddenNameWarnings(found, selected),
    ...(createsServices(command) ? constraintWarnings(found, selection) : []),
    ...(named.length === 0 ? hostlessNotices(found, nowhere) : []),
  ]
  for (const text of warnings) printNotice(text)
}

function encryptionWarnings({ plan, status }: Findings): string[] {
  if (status.encryption?.mode === 'required') return []
  return plan.networks
    .filter(({ driver_opts = {}, fate }) => 'encrypted' in driver_opts && fate !== 'local')
    .map(
      ({ key }) =>
        `the option encrypted of the network ${key} has no effect: run starling set encrypt=required --open-firewall on all hosts`,
    )
}

function hiddenNameWarnings({ plan, docker }: Findings, selected: readonly string[]): string[] {
  const members = plan.members.filter(({ name }) => selected.includes(name))
  return members.flatMap(({ name: service, service: { hostname, container_name }, declaration }) =>
    [hostname, container_name].flatMap((name = '') => {
      if (!precedesSearchDomains(name) || !isChosenName(name, plan.project.name)) return []
      const misled = docker.neighbours.filter((each) =>
        isMisled(name, { client: listedDeclarationOf(each), holder: declaration }),
      )
      const names = misled.map((each) => composeLabelOf(each, 'project') ?? each.Names[0]?.slice(1))
      return misled.length > 0
        ? `Docker will answer ${name} with ${service} for ${formatShortList([...new Set(names.map(String))])} too: choose a name that they do not look up, or recreate them with starling compose`
        : []
    }),
  )
}

function constraintWarnings(found: Findings, { named }: Selection): string[] {
  const { invocation, project, active, placements, hostNames } = found
  const assigned = assignedServices(placements)
  const meant = named.length > 0 ? named : active.filter((name) => assigned.includes(name))
  return meant
    .filter((name) => !admitsHost(project.services.get(name) ?? {}, hostNames))
    .map((name) =>
      named.length > 0
        ? `the constraints of ${name} exclude this host, so only a command that names it starts it here`
        : `${name} is left as it is, because its constraints exclude this host: move its data, and run ${formatCommand(invocation, 'down', name)}`,
    )
}

function hostlessNotices({ invocation, project }: Findings, nowhere: readonly string[]): string[] {
  const wanted = nowhere.filter((name) => replicasOf(project.services.get(name) ?? {}) > 0)
  return Array.from(
    Map.groupBy(wanted, (name) => pinnedHostOf(project.services.get(name) ?? {})),
    ([host, names]) =>
      host
        ? `the file puts ${formatShortList(names)} on ${host}; there, run ${formatCommand(invocation, 'up', '-d')}`
        : `some services have no host; on the host of your choice, run ${formatCommand(invocation, 'up', '-d', ...names)}`,
  )
}
