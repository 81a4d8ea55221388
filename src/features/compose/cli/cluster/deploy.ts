/** Runs `up`, `move` and `drain` across hosts. It checks all hosts before it changes any. */

import { hostname } from 'node:os'
import { CommandError } from '../../../../cli/session.ts'
import { stateOf } from '../../container-tracker.ts'
import { assignedServices, isAssigned, type ServicePlacement } from '../../core/plan/placement.ts'
import { planRollout } from '../../core/plan/rollout.ts'
import { serviceOf } from '../../list-containers.ts'
import { originLabel } from '../adapt-container.ts'
import { hasAnyFlag, isDryRun } from '../arguments.ts'
import { assertBindSources } from '../bind-sources.ts'
import { assertRunnable, printWarnings } from '../checks.ts'
import { assertVersion } from '../compose-variables.ts'
import { findAllRisks, otherProject, requireConsent } from '../consent.ts'
import { type CommandContext, type Findings, gatherFindings } from '../findings.ts'
import { loadProject } from '../load-project.ts'
import { Reservation } from '../reservation.ts'
import { selectServices } from '../selection.ts'
import { Session } from '../session.ts'
import { allOrFirstFailure, type ClusterHosts, naming } from './cluster-hosts.ts'
import { type Deployment, findAbandonedData, planDeployment } from './deployment.ts'
import { provideImages } from './images.ts'
import { runRollout } from './run-rollout.ts'
import { listRows, printContainers, printPlan } from './tables.ts'

export async function deploy(
  context: CommandContext,
  meeting: Promise<ClusterHosts>,
): Promise<void> {
  const { invocation, compose } = context
  const { command, options, operands } = invocation
  const isDetached =
    command !== 'up' || isDryRun(invocation) || hasAnyFlag(options, 'detach', 'd', 'wait')
  if (!isDetached || hasAnyFlag(options, 'no-start', 'watch', 'w'))
    throw new CommandError('usage', '--cluster runs in the background: write up -d, then logs -f')
  const named = command === 'up' ? operands : operands.slice(0, -1)
  const loading = loadProject(compose, { ...invocation, operands: named })
  const home = await gatherFindings(context, loading)
  // Earlier versions recreate a container whenever other dependencies are in the same run.
  if (home.project.services.values().some(({ depends_on }) => depends_on))
    await assertVersion(compose, [2, 29, 3])
  const hosts = await meeting
  const deployment = await planDeployment(home, hosts)
  const { assignment, leaving } = deployment
  const ids = [...new Set([...[...assignment.values()].flat(), ...leaving.map(({ node }) => node)])]

  await using cleanup = new AsyncDisposableStack()
  const check = async (id: string) => {
    const opened = await hosts.open(id)
    const there = opened === context ? home : await gatherFindings(opened, loading)
    const planned = asPlanned(there, deployment, hosts)
    const found = { ...planned, compose: there.compose.with({ prefix: hosts.prefixOf(id, ids) }) }
    const session = cleanup.use(new Session(found, selectServices(found)))
    const services = found.invocation.operands
    const risks = leaving.flatMap((copy) =>
      copy.node === id ? findAbandonedData(there, copy) : [],
    )
    if (services.length === 0) return { id, found, session, services, risks }
    assertRunnable(found, session.selection)
    await assertBindSources(found, services)
    risks.push(...(await findAllRisks(found, session.selection)))
    return { id, found, session, services, risks, overridePath: await session.writeOverride() }
  }
  const checked = await allOrFirstFailure(
    ids.map((id) => check(id).catch(naming(hosts.nameOf(id)))),
  )
  const containers = checked.flatMap(({ id, found }) =>
    found.docker.containers.map((each) => ({ ...each, node: id })),
  )
  const isOurs =
    assignedServices(home.placements).length > 0 ||
    containers.some(({ Labels }) => Labels?.[originLabel] === hostname())
  const risks = [deployment, ...checked].flatMap((each) => each.risks)
  await requireConsent(context, [...(isOurs ? [] : otherProject(home)), ...risks])
  const serving = containers.flatMap((each) =>
    /^(running|healthy)$/.test(stateOf(each)) ? { node: each.node, service: serviceOf(each) } : [],
  )
  const rounds = planRollout(home.project, assignment, serving)
  const targets = checked.filter(({ services }) => services.length > 0)
  for (const { found, session } of targets) printWarnings(found, session.selection)
  if (isDryRun(invocation)) return printPlan(rounds, leaving, hosts)

  await provideImages(context, home.project, targets)
  const prepare = async ({ found, session, overridePath = '' }: (typeof targets)[number]) => {
    const reservation = cleanup.use(new Reservation(found))
    const sweep = () => found.agent.assign({ project: found.project.name, sweep: true })
    // If the agent has gone, the project's next command sweeps.
    cleanup.defer(() => sweep().catch(() => undefined))
    await reservation.hold(session.selection.added)
    await session.prepare(reservation, overridePath)
  }
  await allOrFirstFailure(targets.map(prepare))
  const sessions = new Map(checked.map(({ id, session }) => [id, session]))
  await runRollout(sessions, rounds, { leaving, named })
  const rows = await Promise.all(
    checked.map(({ found }) => listRows(found.host, home.project.name)),
  )
  printContainers(rows.flat())
}

/** Returns what a host would find if the others had already done their part, and it were told to do its own. */
function asPlanned(
  found: Findings,
  { assignment, leaving }: Deployment,
  hosts: ClusterHosts,
): Findings {
  const self = found.status.node
  const has = (all: readonly ServicePlacement[], service: string, node: string) =>
    all.some((each) => each.service === service && each.node === node && isAssigned(each))
  const staying = found.placements.filter(({ service, node }) => !has(leaving, service, node))
  const copy = {
    state: 'creating',
    own: false,
    agentDown: false,
    hasData: false,
    rank: 0,
    isJoint: false,
  }
  const arriving = [...assignment].flatMap(([service, nodes]) =>
    nodes
      .filter((node) => node !== self && !has(staying, service, node))
      .map((node) => ({ ...copy, service, node, nodeName: hosts.nameOf(node) })),
  )
  const operands = [...assignment.keys()].filter((name) => assignment.get(name)?.includes(self))
  const options = [...found.invocation.options, { name: 'no-deps', value: undefined }]
  return {
    ...found,
    invocation: { ...found.invocation, command: 'up', operands, options },
    placements: [...staying, ...arriving],
    // The command brings its file to all hosts.
    survey: { ...found.survey, files: [] },
  }
}
