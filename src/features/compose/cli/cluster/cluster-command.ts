/** Implements `--cluster`. The commands that create nothing run on each host that has a part of the project. */

import { CommandError } from '../../../../cli/session.ts'
import { isAssigned } from '../../core/plan/placement.ts'
import { planRollout } from '../../core/plan/rollout.ts'
import {
  type Invocation,
  isDryRun,
  onlyOptions,
  servicesNamedIn,
  toWords,
  withoutOptions,
} from '../arguments.ts'
import { type CommandContext, gatherFindings } from '../findings.ts'
import { loadProject } from '../load-project.ts'
import { formatCommand } from '../notice.ts'
import { commandsOnOne, identify, type Located, remove } from '../pass-through.ts'
import { runWithOverride, startAgain } from '../run-with-override.ts'
import { releaseAddresses } from '../stack-addresses.ts'
import { ClusterHosts, Failures } from './cluster-hosts.ts'
import { deploy } from './deploy.ts'
import { provideImages } from './images.ts'
import { listCluster } from './ps.ts'

const commandsOnEach = 'down kill logs pause restart start stop unpause'.split(' ')
/** The time for the other hosts to hear that a service's last container has gone. */
const gossipMs = 5_000

export async function runOnCluster(
  home: CommandContext,
  connections: AsyncDisposableStack,
): Promise<void> {
  const { invocation, agent, compose } = home
  const { command } = invocation
  const known = ['up', 'move', 'drain', 'ps', 'run', ...commandsOnOne, ...commandsOnEach]
  if (!known.includes(command))
    throw new CommandError(
      'usage',
      `--cluster takes ${known.sort().join(', ')}: for another command, set DOCKER_HOST=ssh://HOST`,
    )
  const meeting = agent.peers().then((peers) => new ClusterHosts(home, peers, connections))
  // The command reports a fault of the file first.
  meeting.catch(() => undefined)
  if (['up', 'move', 'drain'].includes(command)) return deploy(home, meeting)
  const hosts = await meeting
  if (command === 'ps') return listCluster(home, hosts)
  const { name, project } = await identify(home)
  const named = servicesNamedIn(invocation)
  const all = (await agent.survey({ project: name }, compose.interruption)).placements.filter(
    isAssigned,
  )
  const unknown = named.find(
    (each) => !all.some(({ service }) => service === each) && !project?.services.has(each),
  )
  if (unknown && command !== 'run')
    throw new CommandError(
      'usage',
      `no host has ${unknown}: see ${formatCommand(invocation, 'ps')}`,
    )
  const placements = all.filter(({ service }) => named.length === 0 || named.includes(service))
  const run = commandsOnEach.includes(command) && placements.length > 0 ? runOnEach : runOnOne
  return run(home, hosts, { name, project, placements })
}

/** Prefers a host on which the service runs, and among those this one. */
async function runOnOne(home: CommandContext, hosts: ClusterHosts, { placements }: Located) {
  const rank = ({ state, own }: Located['placements'][number]) =>
    (/^(healthy|running|starting)$/.test(state) ? 0 : 2) + (own ? 0 : 1)
  const [chosen] = placements.toSorted((a, b) => rank(a) - rank(b))
  const context = chosen ? await hosts.open(chosen.node) : home
  const { invocation } = home
  const services = servicesNamedIn(invocation)
  if (invocation.command !== 'run' || services.length === 0) return runAsItIs(context)
  const found = await gatherFindings(context, loadProject(home.compose, invocation))
  if (!isDryRun(invocation)) await provideImages(home, found.project, [{ found, services }])
  const options = withoutOptions(invocation.options, 'build')
  await runWithOverride({ ...found, invocation: { ...invocation, options } })
}

async function runOnEach(home: CommandContext, hosts: ClusterHosts, located: Located) {
  const { project, placements } = located
  const { invocation } = home
  const { command, options, operands } = invocation
  const ids = [...new Set(placements.map(({ node }) => node))]
  const copiesOn = (id: string) => placements.filter(({ node }) => node === id)
  const failures = new Failures(hosts)
  const on = (
    id: string,
    run: (context: CommandContext, id: string) => Promise<void>,
    change: Partial<Invocation> = {},
  ) =>
    failures.attempt(id, (context) => {
      const compose = context.compose.with({ prefix: hosts.prefixOf(id, ids) })
      const own = operands.filter((each) => copiesOn(id).some(({ service }) => service === each))
      return run(
        { ...context, compose, invocation: { ...invocation, operands: own, ...change } },
        id,
      )
    })
  // As on one host, a service stops before those that it depends on.
  if (project && (command === 'stop' || command === 'down')) {
    const nodesOf = (name: string) =>
      placements.flatMap((each) => (each.service === name ? each.node : []))
    const assignment = new Map(Array.from(project.services.keys(), (each) => [each, nodesOf(each)]))
    const stop = { command: 'stop', options: onlyOptions(options, 'timeout', 'dry-run') }
    for (const round of planRollout(project, assignment, []).slice(1).reverse())
      await Promise.all(
        round.map((step) => on(step.node, runAsItIs, { ...stop, operands: step.services })),
      )
  }
  const addressed: string[] = []
  const takeDown = async (context: CommandContext, id: string) => {
    const own = copiesOn(id).map((each) => ({ ...each, own: true }))
    const find = async () => ({ ...located, placements: own })
    addressed.push(...(await remove(context, () => runAsItIs(context), find)))
  }
  const start = (context: CommandContext) => startAgain(context, wordsOf(context.invocation))
  const run = command === 'down' ? takeDown : command.endsWith('start') ? start : runAsItIs
  // Replicas restart one host at a time.
  if (command === 'restart') for (const id of ids) await on(id, run)
  else await Promise.all(ids.map((id) => on(id, run)))
  await releaseAddresses(home.agent, addressed, operands.length > 0 ? 0 : gossipMs)
  failures.throwAny()
}

const runAsItIs = ({ compose, invocation }: CommandContext) =>
  compose.run({ words: wordsOf(invocation) })

const wordsOf = ({ globals, command, options, operands }: Invocation): string[] =>
  [toWords(globals), command, toWords(options), '--', operands].flat()
