/** Runs a command of Compose that needs the override, once the dependencies on other hosts allow it. */

import { isPlacedByFile } from '../core/plan/placement.ts'
import { withDependencies } from '../core/plan/project.ts'
import { composeLabelOf } from '../list-containers.ts'
import { hasAnyFlag, isDryRun, onlyOptions, toWords } from './arguments.ts'
import { awaitDependencies } from './await-dependencies.ts'
import { assertNothingLeftOut, assertRunnable, printWarnings } from './checks.ts'
import { findRisks, requireConsent } from './consent.ts'
import type { Findings } from './findings.ts'
import { printNotice } from './notice.ts'
import { removedOrphans } from './orphans.ts'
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
  await session.prepare(reservation)
  let change = {}
  try {
    if (selection.selected.length > 0 || active.length === 0) await runCommand(session)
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

/** Settles with the operator and with the other hosts which services this host creates. */
async function agreeOnServices(
  found: Findings,
  reservation: Reservation,
): Promise<[Findings, Selection]> {
  const wanted = selectServices(found)
  assertRunnable(found, wanted)
  await requireConsent(found, wanted)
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
  if (findRisks(found, wanted).length === 0) await requireConsent(latest, selection)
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
  const { invocation, project, compose, docker } = found
  printNotice(
    `this host has no service of ${project.name} to start: name those that it should have`,
  )
  const orphans = removedOrphans(found).filter((name) =>
    docker.containers.some((each) => composeLabelOf(each, 'service') === name),
  )
  if (orphans.length === 0) return
  const dryRun = isDryRun(invocation) ? ['--dry-run'] : []
  await compose.run({
    words: [
      ...dryRun,
      `--project-name=${project.name}`,
      'rm',
      '--stop',
      '--force',
      '--',
      ...orphans,
    ],
  })
}
