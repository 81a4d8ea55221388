/** Carries out the steps of a rollout, and then removes what has moved. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../../cli/session.ts'
import type { ServicePlacement } from '../../core/plan/placement.ts'
import type { Prerequisite, Step } from '../../core/plan/rollout.ts'
import { jobsOf, updatePolicyOf } from '../../core/plan/stack.ts'
import { projectFilterOf, serviceOf } from '../../list-containers.ts'
import { hasFlag, serviceIn, toWords, withoutOptions } from '../arguments.ts'
import { awaitReadiness } from '../await-readiness.ts'
import type { Findings } from '../findings.ts'
import { formatCommand } from '../notice.ts'
import { drainMarginMs, drainMsOf } from '../replacements.ts'
import { runByName } from '../run-with-override.ts'
import type { Session } from '../session.ts'
import { allOrFirstFailure } from './cluster-hosts.ts'

/** By node id. */
type Sessions = ReadonlyMap<string, Session>

/** Swarm ignores `depends_on`, so a stack's service may keep restarting until its database is up. */
const restartingMs = 30_000
/** The command deals with these itself. Compose would take `--yes` as leave to recreate a volume. */
const settledOptions = 'build no-deps detach d wait wait-timeout remove-orphans yes y'.split(' ')

/** `named` are the services that the operator has named. */
export async function runRollout(
  sessions: Sessions,
  rounds: readonly Step[][],
  { leaving, named }: { leaving: readonly ServicePlacement[]; named: readonly string[] },
): Promise<void> {
  const units = rounds
    .flat()
    .flatMap(({ node, services }) => services.map((service) => ({ node, service })))
  const runStep = async ({ node, services, waitsFor }: Step) => {
    await byHost(
      sessions,
      waitsFor.filter((each) => !each.isOptional),
      assertReady,
    )
    await byHost(
      sessions,
      waitsFor.filter((each) => each.isOptional),
      findUnready,
    )
    const updated = services.filter((name) => waitsFor.some(({ service }) => service === name))
    const session = sessions.get(node)
    if (session) await up(session, services, { named, updated })
  }
  // An orphan may hold a port or a name that its successor needs.
  const { moved = [], orphans = [] } = Object.groupBy(leaving, ({ node, service }) =>
    sessions.get(node)?.found.project.services.has(service) ? 'moved' : 'orphans',
  )
  await byHost(sessions, orphans, remove)
  // Two copies must never write at once, even to a volume on the network.
  const writers = moved.filter(({ hasData }) => hasData)
  await byHost(sessions, writers, (found, services) => runByName(found, ['stop'], services))
  try {
    for (const round of rounds) await allOrFirstFailure(round.map(runStep))
    await byHost(sessions, units, assertReady)
  } catch (thrown) {
    // The old copy of a service without data still runs, and its name must not also lead to one that has failed.
    const arrivals = units.filter(
      ({ node, service }) =>
        leaving.some((each) => each.service === service && !each.hasData) &&
        sessions.get(node)?.selection.added.includes(service),
    )
    const isInterrupted = sessions.values().some(({ found }) => found.compose.interruption.aborted)
    if (!isInterrupted) await byHost(sessions, arrivals, remove)
    throw thrown
  }
  await byHost(sessions, moved, remove)
}

const byHost = (
  sessions: Sessions,
  units: readonly Prerequisite[],
  act: (found: Findings, services: string[]) => Promise<unknown>,
) =>
  allOrFirstFailure(
    Array.from(sessions, async ([node, { found }]) => {
      const services = units.flatMap((each) => (each.node === node ? each.service : []))
      if (services.length > 0) await act(found, services)
    }),
  )

/** `updated` are those that another host has just updated. */
async function up(
  session: Session,
  services: readonly string[],
  { named, updated }: Record<'named' | 'updated', readonly string[]>,
): Promise<void> {
  const { project, invocation, compose } = session.found
  const delays = updated.map((name) => updatePolicyOf(project.services.get(name) ?? {}).delayMs)
  await sleep(Math.max(0, ...delays), 0, { signal: compose.interruption }).catch(() => undefined)
  const run = async (names: readonly string[], ...dropped: string[]) => {
    const options = withoutOptions(invocation.options, ...settledOptions, ...dropped).filter(
      ({ name, value = '' }) => name !== 'scale' || names.includes(serviceIn(value)),
    )
    const words = ['up', ...toWords(options), '--detach', '--no-deps', '--no-build', '--', ...names]
    if (names.length > 0) await session.finishing(session.runCompose(...words))
  }
  // As in Compose, `--force-recreate` spares the dependencies of the named services.
  const spares =
    named.length > 0 &&
    hasFlag(invocation.options, 'force-recreate') &&
    !hasFlag(invocation.options, 'always-recreate-deps')
  const spared = services.filter((name) => spares && !named.includes(name))
  await run(spared, 'force-recreate')
  await run(services.filter((name) => !spared.includes(name)))
}

function findUnready(found: Findings, services: readonly string[]) {
  const jobs = jobsOf(found.project)
  return awaitReadiness(found, {
    filters: projectFilterOf(found.project.name, 'oneoff=False'),
    pick: (each) => services.includes(serviceOf(each)),
    completionOf: (each) => (jobs.includes(serviceOf(each)) ? 'required' : 'allowed'),
    restartingMs,
  })
}

async function assertReady(found: Findings, services: readonly string[]): Promise<void> {
  const unready = await findUnready(found, services)
  if (!unready) return
  const service = serviceOf(unready.container)
  throw new CommandError(
    'compose-unhealthy',
    `${service} on ${found.host.name} ${unready.state}, so the command has stopped: see ${formatCommand(found.invocation, 'logs', service)}`,
  )
}

async function remove(found: Findings, services: readonly string[]): Promise<void> {
  const { agent, project, docker } = found
  const balanced = docker.containers.flatMap((each) => {
    const service = project.services.get(serviceOf(each))
    return services.includes(serviceOf(each)) && service?.stack?.isBalanced
      ? { id: each.Id, ms: drainMsOf(service) }
      : []
  })
  const drain = { containers: balanced.map(({ id }) => id), durationMs: drainMarginMs }
  await agent.assign({ project: project.name, drain })
  await sleep(Math.max(0, ...balanced.map(({ ms }) => ms)))
  await runByName(found, ['rm', '--stop', '--force'], services)
  await agent.assign({ project: project.name, remove: services, sweep: true })
}
