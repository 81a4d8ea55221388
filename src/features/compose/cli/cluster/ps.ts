/** Lists the containers of all hosts, and compares them with the file. */

import { CommandError } from '../../../../cli/session.ts'
import { isAssigned } from '../../core/plan/placement.ts'
import { stateAndHealthOf } from '../../core/plan/whereabouts.ts'
import { valuesOf, withoutOptions } from '../arguments.ts'
import { ComposeExit } from '../docker-compose.ts'
import { type CommandContext, gatherFindings } from '../findings.ts'
import { type LoadedProject, loadProject } from '../load-project.ts'
import { identify, worksByName } from '../pass-through.ts'
import { selectServices } from '../selection.ts'
import { Session } from '../session.ts'
import { type ClusterHosts, Failures } from './cluster-hosts.ts'
import { listRows, printContainers, type Row } from './tables.ts'

export async function listCluster(home: CommandContext, hosts: ClusterHosts): Promise<void> {
  const { invocation, compose, agent } = home
  const { options, operands } = invocation
  const format = valuesOf(options, 'format').at(-1) ?? 'table'
  if (withoutOptions(options, 'format', 'all', 'a').length > 0 || !/^(table|json)$/.test(format))
    throw new CommandError('usage', 'write --cluster ps [--format json] [SERVICE...]')
  const loaded = worksByName(home)
    ? undefined
    : await loadProject(compose, invocation).catch(ignoreNoFile)
  const project = loaded?.project.name ?? (await identify(home).catch(ignoreNoFile))?.name ?? ''
  const { placements, nodes } = await agent.survey({ project }, compose.interruption)
  const assigned = placements.filter(isAssigned)
  const failures = new Failures(hosts)
  const rowsOf = async (id: string): Promise<Row[]> => {
    const listed = await failures.attempt(id, ({ host }) => listRows(host, project))
    const compared =
      listed &&
      loaded &&
      (await failures.attempt(id, (context) => compare(context, loaded, listed)))
    // Gossip tells of a host that cannot be reached.
    const others = assigned
      .filter(
        (each) => each.node === id && !listed?.some(({ service }) => service === each.service),
      )
      .map((copy) => {
        const [state, health] = listed ? ['no container', ''] : stateAndHealthOf(copy)
        return { service: copy.service, host: copy.nodeName, state, health }
      })
    return [...(compared ?? listed ?? []), ...others]
  }
  const ids = new Set([...nodes, ...assigned.map(({ node }) => node)])
  const rows = (await Promise.all(Array.from(ids, rowsOf))).flat()
  for (const service of loaded?.active ?? [])
    if (!rows.some((each) => each.service === service)) rows.push({ service, state: 'no host' })
  printContainers(
    rows.filter(({ service = '' }) => operands.length === 0 || operands.includes(service)),
    format,
  )
  failures.throwAny()
}

function ignoreNoFile(thrown: unknown): undefined {
  if (!(thrown instanceof ComposeExit && /no configuration file/.test(thrown.message))) throw thrown
}

/** Has Compose say which containers it would recreate. */
async function compare(
  context: CommandContext,
  loaded: LoadedProject,
  rows: readonly Row[],
): Promise<Row[]> {
  const operands = [...loaded.project.services.keys()].filter((name) =>
    rows.some(({ service }) => service === name),
  )
  const options = [{ name: 'dry-run', value: undefined }]
  const invocation = { ...context.invocation, command: 'create', operands, options }
  const all = await gatherFindings({ ...context, invocation }, Promise.resolve(loaded))
  // Compose would really run the provider of a dependency.
  const found = {
    ...all,
    placements: all.placements.filter(
      ({ service }) => !loaded.project.services.get(service)?.provider,
    ),
  }
  await using session = new Session(found, selectServices(found))
  await session.writeOverride()
  const words = [
    '--progress=plain',
    'create',
    '--dry-run',
    '--no-build',
    '--pull=never',
    '--',
    ...operands,
  ]
  const report =
    operands.length > 0 ? await context.compose.capture(session.call(...words), 'included') : ''
  const outdated = Array.from(report.matchAll(/Container (\S+) +Recreate/g), ([, name]) => name)
  return rows.map((row) => {
    const file = outdated.includes(row.name) ? 'differs' : 'same'
    return { ...row, file: operands.includes(row.service ?? '') ? file : 'not in it' }
  })
}
