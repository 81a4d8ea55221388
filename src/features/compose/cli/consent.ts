/** Refuses a command that would split, hide or mix up data or names, unless the operator says that this is meant. */

import { createInterface } from 'node:readline/promises'
import { isatty } from 'node:tty'
import { formatShortList } from '../../../core/text/format-list.ts'
import { digestOf } from '../core/list.ts'
import { admitsHost } from '../core/plan/constraints.ts'
import { hasData, summarizeFile } from '../core/plan/file-summary.ts'
import { findReroutedServices, findSplitVolumes } from '../core/plan/limits.ts'
import { assignedServices, isAssigned } from '../core/plan/placement.ts'
import { isGlobal } from '../core/plan/stack.ts'
import { formatHosts } from '../core/plan/whereabouts.ts'
import { composeLabelOf } from '../list-containers.ts'
import { findNewStackLimits } from './adapt-container.ts'
import { hasFlag } from './arguments.ts'
import { refusal } from './checks.ts'
import { digestOfFile } from './file-digest.ts'
import type { CommandContext, Findings } from './findings.ts'
import { findHiddenNames } from './hidden-names.ts'
import { formatCommand, printNotice } from './notice.ts'
import { createsServices, type Selection } from './selection.ts'

export interface Risk {
  readonly cause: string
  /** What to do in place of `--yes`. */
  readonly fix: string
}

export async function findAllRisks(found: Findings, selection: Selection): Promise<Risk[]> {
  const { command, options } = found.invocation
  if (hasFlag(options, 'yes', 'y')) return []
  const creates = createsServices(command) || command === 'config'
  const hidden = creates ? await findHiddenNames(found, selection.selected) : []
  return [...findRisks(found, selection), ...hidden]
}

/** A terminal is asked. Any other caller needs `--yes`. */
export async function requireConsent(
  { invocation, compose }: CommandContext,
  all: readonly Risk[],
): Promise<void> {
  if (hasFlag(invocation.options, 'yes', 'y')) return
  const risks = [...new Map(all.map((each) => [each.cause, each])).values()]
  const [first] = risks
  if (!first) return
  const refuse = () =>
    refusal(`${risks.map(({ cause }) => cause).join('; and ')}: ${first.fix}, or add --yes`)
  if (!isatty(0) || !isatty(2)) throw refuse()
  for (const { cause } of risks) printNotice(cause)
  // The terminal stays as it is, so that Ctrl-C remains a signal.
  using lines = createInterface({ input: process.stdin, output: process.stderr, terminal: false })
  const endOfInput = new Promise<string>((resolve) => lines.on('close', () => resolve('')))
  const question = lines.question('Go on anyway? [y/N] ', { signal: compose.interruption })
  const answer = await Promise.race([question.catch(() => ''), endOfInput])
  compose.interruption.throwIfAborted()
  if (!/^\s*y(es)?\s*$/i.test(answer)) throw refuse()
}

export function findRisks(found: Findings, selection: Selection): Risk[] {
  const { command } = found.invocation
  if (command === 'start' || command === 'restart') return []
  const isPrinted = command === 'config'
  const assigned = assignedServices(found.placements)
  const arriving =
    command === 'run' ? selection.named.filter((name) => !assigned.includes(name)) : selection.added
  return [
    ...(assigned.length === 0 ? [...otherProject(found), ...abandonedData(found, selection)] : []),
    ...secondCopies(found, arriving),
    ...splitVolumes(found, arriving),
    ...brokenConstraints(found, selection.added),
    ...(createsServices(command) ? selection.present : []).flatMap((name) =>
      findNewStackLimits(found, name),
    ),
    ...findReroutedServices(found.plan, isPrinted ? selection.selected : arriving, { isPrinted }),
  ]
}

const renaming = 'if the projects are different, give this one its own name: in the file'

/** Compose names a project after its folder, so unrelated ones often have the same name. */
export function otherProject({ project, plan, survey, placements }: Findings): Risk[] {
  const hosts = placements.filter(
    (each) => !each.own && isAssigned(each) && survey.files.some(({ node }) => node === each.node),
  )
  const networks = summarizeFile(plan).services.map(
    (each) => `${digestOf(each.name)}=${each.networks}`,
  )
  const ours = digestOfFile(project)
  // A file that version 0.5.0 has read has no digest, so only its services and their networks count.
  const agrees = ({ digest, services }: Findings['survey']['files'][number]) =>
    digest ? digest === ours : services.toSorted().join() === networks.toSorted().join()
  if (hosts.length === 0 || survey.files.some(agrees)) return []
  const oneEach = [...new Map(hosts.map((each) => [each.node, each])).values()]
  return [
    {
      cause: `${formatHosts(oneEach)} has a project ${project.name} from another file, whose services these would share`,
      fix: `${renaming}; otherwise run the same file on both`,
    },
  ]
}

/** The project has run here under plain Compose, and its other services would now use another host's data. */
function abandonedData(found: Findings, { selected }: Selection): Risk[] {
  const { project, placements, docker } = found
  const hasDataHere = (name: string) =>
    docker.containers.some((each) => composeLabelOf(each, 'service') === name) ||
    project.services.get(name)?.volumes?.some(({ source = '' }) => docker.volumes.includes(source))
  return [...project.services].flatMap(([name, service]) => {
    const others = placements.filter(
      (each) => each.service === name && !each.own && isAssigned(each),
    )
    const keepsData = hasData(service) || others.some((each) => each.hasData)
    if (selected.includes(name) || others.length === 0 || !keepsData || !hasDataHere(name))
      return []
    return {
      cause: `${name} has run here with data of its own, and its callers would use that on ${formatHosts(others)}`,
      fix: renaming,
    }
  })
}

function secondCopies({ project, placements }: Findings, arriving: readonly string[]): Risk[] {
  return arriving.flatMap((name) => {
    const service = project.services.get(name) ?? {}
    const others = placements.filter((each) => each.service === name && !each.own)
    const keepsData = hasData(service) || others.some((each) => each.hasData)
    if (others.length === 0 || !keepsData || isGlobal(service)) return []
    return {
      cause: `${name} is on ${formatHosts(others)}, and its data stays there: a container here gets separate volumes, which may be empty`,
      fix: 'run the command there, give the service deploy.mode: global',
    }
  })
}

function splitVolumes(found: Findings, arriving: readonly string[]): Risk[] {
  const elsewhere = found.placements.filter((each) => !each.own && isAssigned(each))
  const here = assignedServices(found.placements)
  return findSplitVolumes(found.project, {
    here: arriving,
    elsewhere: elsewhere.map(({ service }) => service).filter((name) => !here.includes(name)),
  }).map(({ source, ours, theirs }) => ({
    cause: `${formatShortList(ours)} shares ${source} with ${formatShortList(theirs)} on ${formatHosts(elsewhere.filter(({ service }) => service === theirs[0]))}, and would get a separate copy`,
    fix: `there, run ${formatCommand(found.invocation, 'up', '-d', ...ours)}`,
  }))
}

const brokenConstraints = ({ project, hostNames }: Findings, added: readonly string[]): Risk[] =>
  added
    .filter((name) => !admitsHost(project.services.get(name) ?? {}, hostNames))
    .map((name) => ({
      cause: `the constraints of ${name} exclude this host`,
      fix: 'run it on another',
    }))
