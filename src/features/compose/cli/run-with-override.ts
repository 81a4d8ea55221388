/** Runs a command of Compose that needs the override, once the dependencies on other hosts allow it. */

import { CommandError } from '../../../cli/session.ts'
import { assignedServices, isPlacedByFile } from '../core/plan/placement.ts'
import { withDependencies } from '../core/plan/project.ts'
import { composeLabelOf } from '../list-containers.ts'
import { hasAnyFlag, isDryRun, onlyOptions, toWords } from './arguments.ts'
import { awaitDependencies } from './await-dependencies.ts'
import { assertBindSources } from './bind-sources.ts'
import { assertNothingLeftOut, assertRunnable, createsContainers, printWarnings } from './checks.ts'
import { findAllRisks, findRisks, requireConsent } from './consent.ts'
import { ComposeExit } from './docker-compose.ts'
import { type CommandContext, type Findings, gatherFindings } from './findings.ts'
import { loadProject } from './load-project.ts'
import { printNotice } from './notice.ts'
import { removedOrphans } from './orphans.ts'
import { passThrough, worksByName } from './pass-through.ts'
import { printConfig } from './print-config.ts'
import { Reservation } from './reservation.ts'
import { type Selection, selectServices } from './selection.ts'
import { Session } from './session.ts'
import { up } from './up.ts'

export async function runWithOverride(first: Findings): Promise<void> {
  await using reservation = new Reservation(first)
  const [found, selection] = await agreeOnServices(first, reservation)
  const { invocation, project, active, agent } = found
  printWarnings(found, selection)
  await using session = new Session(found, selection)
  if (invocation.command === 'config') return await printConfig(session)
  if ((found.host.isRemote || invocation.isCluster) && createsContainers(invocation.command))
    await assertBindSources(found, selection.present)
  await session.prepare(reservation, await session.writeOverride())
  let change = {}
  try {
    if (selection.selected.length > 0 || active.length === 0)
      await session.finishing(runCommand(session))
    else await runWithoutServices(found)
    // A provider's service has no container that would give it to this host.
    const add = selection.added.filter((name) => project.services.get(name)?.provider)
    change = { add, remove: removedOrphans(found) }
  } finally {
    // If the agent has gone, the project's next command sweeps.
    if (!isDryRun(invocation))
      await agent.assign({ project: project.name, sweep: true, ...change }).catch(() => undefined)
  }
  await assertNothingLeftOut(found, selection)
}

/** `start` and `restart` also work from a project's name, without a file or beside the file of another project. */
export async function startAgain(context: CommandContext, args: readonly string[]): Promise<void> {
  const { invocation, compose, host } = context
  const found = await gatherFindings(context, loadProject(compose, invocation)).catch((thrown) => {
    if (!(thrown instanceof ComposeExit) || compose.interruption.aborted) throw thrown
  })
  const isOtherFile =
    worksByName(context) &&
    assignedServices(found?.placements ?? []).some((name) => !found?.project.services.has(name))
  if (found && !isOtherFile) return runWithOverride(found)
  const missing = await host.findMissingPermission()
  if (missing) throw new CommandError('unreachable', missing)
  return passThrough(context, args)
}

/** Settles with the operator and with the other hosts which services this host creates. */
async function agreeOnServices(
  found: Findings,
  reservation: Reservation,
): Promise<[Findings, Selection]> {
  const wanted = selectServices(found)
  assertRunnable(found, wanted)
  await requireConsent(found, await findAllRisks(found, wanted))
  if (isDryRun(found.invocation)) return [found, wanted]
  const free = wanted.named.length > 0 ? [] : wanted.added
  const lost = await reservation.findLost(
    free.filter((name) => !isPlacedByFile(found.project, name)),
  )
  const selection = selectServices(found, lost)
  await reservation.hold(selection.added)
  if (lost.length === 0) return [found, selection]
  const latest = { ...found, placements: await found.readPlacements() }
  // The other host may have taken a service that shares a volume with one of these.
  if (findRisks(found, wanted).length === 0)
    await requireConsent(latest, await findAllRisks(latest, selection))
  return [latest, selection]
}

async function runCommand(session: Session): Promise<void> {
  const { found } = session
  const { invocation, project } = found
  const { command, operands } = invocation
  const { selected, here, options } = session.selection
  const startsDependents = !['create', 'restart'].includes(command) && !isDryRun(invocation)
  // `start` starts nothing for a service of another host, and so need not wait for its dependencies.
  const names = selected.filter((name) => command !== 'start' || here.includes(name))
  const needed =
    startsDependents && !hasAnyFlag(options, 'no-deps', 'no-start', 'no-up')
      ? withDependencies(project, { names, among: here })
      : []
  if (command === 'up') return up(session, needed)
  const inherited = toWords(onlyOptions(options, 'build', 'pull', 'quiet-pull'))
  const startEarly = command === 'start' ? ['start'] : ['up', '--detach', '--no-deps', ...inherited]
  await awaitDependencies(found, needed, (ready) =>
    session.runCompose(...startEarly, '--', ...ready),
  )
  const services = operands.length > 0 ? operands : selected
  await session.runCompose(command, ...toWords(options), '--', ...services)
}

/** Compose cannot be told to start nothing, but it can remove containers by their project's name. */
async function runWithoutServices(found: Findings): Promise<void> {
  const { project, docker } = found
  printNotice(
    `this host has no service of ${project.name} to start: name those that it should have`,
  )
  const orphans = removedOrphans(found).filter((name) =>
    docker.containers.some((each) => composeLabelOf(each, 'service') === name),
  )
  if (orphans.length > 0) await runByName(found, ['rm', '--stop', '--force'], orphans)
}

export function runByName(
  { invocation, project, compose }: Findings,
  words: readonly string[],
  services: readonly string[],
): Promise<void> {
  const globals = [`--project-name=${project.name}`, ...(isDryRun(invocation) ? ['--dry-run'] : [])]
  return compose.run({ words: [...globals, ...words, '--', ...services] })
}
