/** Runs a command that starts no container as it is, and names the hosts of the services that it does not reach. */

import { isatty } from 'node:tty'
import { formatTable, type TableColumn } from '../../../cli/layout.ts'
import { CommandError } from '../../../cli/session.ts'
import { compareStrings } from '../../../core/text/compare-strings.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import { CodedError } from '../../../ports/errors.ts'
import { hasLastingData } from '../core/plan/limits.ts'
import type { ServicePlacement } from '../core/plan/placement.ts'
import type { Project } from '../core/plan/project.ts'
import {
  describeWhereabouts,
  placementsElsewhere,
  stateAndHealthOf,
} from '../core/plan/whereabouts.ts'
import { dataMountsOf, listContainers, projectFilterOf } from '../list-containers.ts'
import { hasAnyFlag, hasFlag, isDryRun, servicesNamedIn, valuesOf } from './arguments.ts'
import { readVariables } from './compose-variables.ts'
import { ComposeExit } from './docker-compose.ts'
import type { CommandContext } from './findings.ts'
import { findPipe, readProject } from './load-project.ts'
import { printNotice } from './notice.ts'
import { removedOrphans } from './orphans.ts'
import { listAddressedServices, releaseAddresses } from './stack-addresses.ts'

/** These work on one container, and fail without it. Asking only then keeps them quick. */
export const commandsOnOne = ['attach', 'commit', 'cp', 'exec', 'export', 'port']
const commandsOnMany =
  'down events images kill logs pause ps restart rm start stats stop top unpause volumes wait'.split(
    ' ',
  )

export interface Located {
  readonly name: string
  /** Undefined if Compose works from the project's name alone. */
  readonly project: Project | undefined
  readonly placements: readonly ServicePlacement[]
}

export async function passThrough(context: CommandContext, args: readonly string[]): Promise<void> {
  const { invocation, compose } = context
  const { command } = invocation
  const run = () => compose.run({ words: args })
  if (commandsOnOne.includes(command))
    return run().catch(async (thrown) => {
      const placements = compose.interruption.aborted ? [] : await placementsMet(context)
      printAbsent(placements)
      throw thrown
    })
  if (!commandsOnMany.includes(command)) return run()
  if (command === 'down' || command === 'rm') {
    return releaseAddresses(context.agent, await remove(context, run, () => locate(context)), 0)
  }
  if (command === 'ps') {
    const locating = placementsMet(context)
    return list(context, await run().then(() => locating))
  }
  if (servicesNamedIn(invocation).length > 0) printAbsent(await placementsMet(context))
  compose.interruption.throwIfAborted()
  await run()
}

/** Names the hosts of the services that this one lacks. */
function printAbsent(placements: readonly ServicePlacement[]): void {
  const local = placements.flatMap(({ own, service }) => (own ? service : []))
  describeWhereabouts(placements.filter(({ service }) => !local.includes(service))).forEach(
    printNotice,
  )
}

export async function forget(context: CommandContext): Promise<void> {
  const { invocation, agent } = context
  const { name } = await identify(context)
  const { operands } = invocation
  if (!isDryRun(invocation))
    await agent.assign({ project: name, remove: operands.length > 0 ? operands : ['*'] })
}

/**
 * While the data is still on this host, no other host may take its services for new. Returns the services whose
 * addresses may now be released.
 */
export async function remove(
  context: CommandContext,
  run: () => Promise<void>,
  find: () => Promise<Located | undefined>,
): Promise<string[]> {
  const { invocation, agent, compose, host } = context
  const { command, options, operands } = invocation
  const isDown = command === 'down' && !isDryRun(invocation)
  const removesVolumes = isDown && hasFlag(options, 'volumes', 'v')
  const missing =
    (removesVolumes || (isDown && operands.length > 0)) && (await host.findMissingPermission())
  if (missing) throw new CommandError('unreachable', missing)
  const located = await find()
  const addressed = located ? await listAddressedServices(host, located.name) : []
  describeWhereabouts(placementsOfNamed(context, located)).forEach(printNotice)
  const isEmptied =
    removesVolumes && located && (await isEmptiedByDown(context, located).catch(ignoreRefusal))
  compose.interruption.throwIfAborted()
  await run()
  if (!located || isDryRun(invocation)) return []
  const { name, project } = located
  const emptied = isEmptied ? [...(project?.services.keys() ?? [])] : []
  const services = isDown && operands.length > 0 ? operands : emptied
  const orphans = isDown ? await findRemovedOrphans(context, located) : []
  const change = agent.assign({ project: name, remove: [...services, ...orphans], sweep: true })
  await (services.length > 0 ? change : change.catch(ignoreRefusal))
  return addressed
}

async function findRemovedOrphans(
  { invocation, compose }: CommandContext,
  { project, placements }: Located,
): Promise<string[]> {
  if (!project || worksByName({ invocation })) return []
  if (placements.every(({ own, service }) => !own || project.services.has(service))) return []
  const words = ['--profile=*', 'config', '--no-consistency']
  const whole = await readProject(compose, invocation, { words }).catch(ignoreRefusal)
  // `down` reads its variable before any `.env`.
  const variables = process.env
  return whole
    ? removedOrphans({ invocation, project: whole, isWhole: true, variables, placements })
    : []
}

/** True if `down --volumes` leaves none of the project's data. The file may be another project's if Compose ignores it. */
async function isEmptiedByDown(
  context: CommandContext,
  { name, project }: Located,
): Promise<boolean> {
  if (!project || hasLastingData(project)) return false
  if (!worksByName(context)) return true
  const containers = await listContainers(context.host.engine, projectFilterOf(name))
  return (
    containers.length > 0 && !containers.flatMap(dataMountsOf).some(({ Type }) => Type === 'bind')
  )
}

function list(
  { invocation: { options } }: CommandContext,
  placements: readonly ServicePlacement[],
): void {
  const isTable =
    !hasAnyFlag(options, 'quiet', 'q', 'services') &&
    (valuesOf(options, 'format').at(-1) ?? 'table') === 'table'
  const elsewhere = placementsElsewhere(placements).sort(
    (a, b) => compareStrings(a.service, b.service) || compareStrings(a.nodeName, b.nodeName),
  )
  if (!isTable || !isatty(1)) describeWhereabouts(placements).forEach(printNotice)
  else if (elsewhere.length > 0) console.log(['', ...formatTable(elsewhere, columns)].join('\n'))
}

const columns: readonly TableColumn<ServicePlacement>[] = [
  { title: 'SERVICE', text: ({ service }) => toPrintable(service) },
  { title: 'HOST', text: ({ nodeName }) => toPrintable(nodeName) },
  { title: 'STATE', text: (placement) => toPrintable(stateAndHealthOf(placement)[0]) },
  { title: 'HEALTH', text: (placement) => stateAndHealthOf(placement)[1] },
]

const placementsMet = async (context: CommandContext): Promise<ServicePlacement[]> =>
  placementsOfNamed(context, await locate(context))

function placementsOfNamed(
  { invocation }: CommandContext,
  located: Located | undefined,
): ServicePlacement[] {
  const named = servicesNamedIn(invocation)
  return (located?.placements ?? []).filter(
    ({ service }) => named.length === 0 || named.includes(service),
  )
}

/** The command works without the agent, and Compose reports a fault of the file. */
async function locate(context: CommandContext): Promise<Located | undefined> {
  const { invocation, agent } = context
  const identity = await identify(context).catch(ignoreRefusal)
  if (!identity) return undefined
  const missing = await context.host.findMissingPermission()
  if (missing) printNotice(`the services of other hosts are unknown: ${missing}`)
  const services = [...servicesNamedIn(invocation), ...(identity.project?.services.keys() ?? [])]
  const placements = await agent.glance(identity.name, services).catch(ignoreRefusal)
  return { ...identity, placements: placements ?? [] }
}

/** With a project's name and no `-f`, Compose reads no file for these commands. */
export const worksByName = ({
  invocation: { globals },
}: Pick<CommandContext, 'invocation'>): boolean =>
  valuesOf(globals, 'project-name').length > 0 && valuesOf(globals, 'file').length === 0

export async function identify(context: CommandContext): Promise<Omit<Located, 'placements'>> {
  const { invocation, compose } = context
  const { globals, command } = invocation
  const given = valuesOf(globals, 'project-name').at(-1)
  if (given && command !== 'down') return { name: given, project: undefined }
  try {
    if (findPipe(globals))
      throw new CommandError('usage', 'a pipe can be read only once: add -p NAME')
    const project = await readProject(compose, invocation, { words: ['config'] }).catch(() =>
      readProject(compose, invocation, { words: ['config', '--no-env-resolution'] }),
    )
    return { name: project.name, project }
  } catch (thrown) {
    const name =
      given || (!findPipe(globals) && (await readVariables(compose, globals)).COMPOSE_PROJECT_NAME)
    if (!name) throw thrown
    return { name, project: undefined }
  }
}

export function ignoreRefusal(thrown: unknown): undefined {
  if (!(thrown instanceof ComposeExit || thrown instanceof CodedError)) throw thrown
}
