/** Runs `up`. Compose runs only once, unless some services can start before others. It then creates them all first. */

import { CommandError } from '../../../cli/session.ts'
import { dependenciesOf, type Project } from '../core/plan/project.ts'
import {
  hasFlag,
  type Option,
  onlyOptions,
  serviceIn,
  toWords,
  withoutOptions,
} from './arguments.ts'
import { awaitDependencies } from './await-dependencies.ts'
import type { Session } from './session.ts'

/** These options have had their effect once the containers exist. */
const creationOptions = [
  'build',
  'pull',
  'force-recreate',
  'always-recreate-deps',
  'renew-anon-volumes',
  'V',
]
/** These options name a service, and Compose refuses one that it is not starting. */
const serviceOptions = ['scale', 'attach']

/** `needed` are the services whose dependencies count. */
export async function up(session: Session, needed: readonly string[]): Promise<void> {
  const { found } = session
  const { selected, options } = session.selection
  const waits = hasFlag(options, 'wait')
  const isAttached = !waits && !hasFlag(options, 'detach', 'd')
  let creation: Promise<void> | undefined
  const startEarly = async (ready: readonly string[]): Promise<void> => {
    creation ??= session.runCompose('up', ...toWords(options), '--no-start', '--', ...selected)
    await creation
    await startCreated(session, ready, [
      ...onlyOptions(options, 'scale'),
      { name: 'detach', value: undefined },
    ])
  }
  let rest = await awaitDependencies(found, needed, startEarly).catch(async (thrown) => {
    if (creation && isAttached && found.compose.interruption.aborted)
      await found.compose.run(session.call('stop', '--', ...selected))
    throw thrown
  })
  const awaiting = waits && needed.length > 0 ? findDependentsOfJobs(session) : undefined
  if (awaiting?.services.size) {
    await startEarly(rest)
    rest = []
    const placements = await found.readPlacements()
    const dependents = [...awaiting.services.keys()]
    await awaitDependencies({ ...found, project: awaiting, placements }, dependents, async () => {})
  }
  if (!creation) return session.runCompose('up', ...toWords(options), '--', ...selected)
  // Compose must also follow the services that have started early, but would run a finished job again.
  const early = (isAttached || waits ? await found.readPlacements() : []).filter(
    ({ own, service }) => own && selected.includes(service) && !rest.includes(service),
  )
  const failed = early.find(({ state }) => state === 'failed')
  if (failed && waits)
    throw new CommandError('dependency-not-ready', `${failed.service} has failed: see its logs`)
  const running = early.filter(({ state }) => state !== 'completed' && state !== 'failed')
  await startCreated(session, [...rest, ...running.map(({ service }) => service)], options)
}

/**
 * Returns the services of other hosts that wait for a job of this one, with only those dependencies. Without them,
 * `--wait` would take the job's end for a failure.
 */
function findDependentsOfJobs({ found, selection }: Session): Project {
  const { project, active } = found
  const { named, present } = selection
  const dependents = (named.length > 0 ? [] : active).flatMap((name) => {
    const jobs = dependenciesOf(project, name).filter(
      ([job, { condition }]) =>
        condition === 'service_completed_successfully' && present.includes(job),
    )
    return jobs.length > 0 && !present.includes(name)
      ? [[name, { depends_on: Object.fromEntries(jobs) }] as const]
      : []
  })
  return { ...project, services: new Map(dependents) }
}

async function startCreated(
  session: Session,
  services: readonly string[],
  options: readonly Option[],
): Promise<void> {
  // Without names, Compose would start the services of all hosts.
  if (services.length === 0) return
  const applicable = withoutOptions(options, ...creationOptions).filter(
    ({ name, value = '' }) => !serviceOptions.includes(name) || services.includes(serviceIn(value)),
  )
  const flags = ['--no-deps', '--no-recreate', '--pull=never']
  await session.runCompose('up', ...toWords(applicable), ...flags, '--', ...services)
}
