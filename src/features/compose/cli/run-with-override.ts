/** Runs a command of Compose that needs the override, once the dependencies on other hosts allow it. */

import { withDependencies } from '../core/plan/project.ts'
import { hasFlag, isDryRun, type Option, toWords, withoutOptions } from './arguments.ts'
import { awaitDependencies } from './await-dependencies.ts'
import { openSession, printNotice, type Session, type SessionDeps } from './session.ts'

export async function runWithOverride(deps: SessionDeps): Promise<void> {
  await using session = await openSession(deps)
  const { invocation, project, active } = session.found
  const { command, options, operands } = invocation
  const { selected, here } = session
  session.check()
  if (selected.length === 0 && active.length > 0)
    return printNotice(
      `this host has no service of ${project.name} to start: name those that it should have`,
    )
  await session.prepare()
  const words = [
    command,
    ...toWords(options),
    ...(operands.length > 0 || command === 'config' ? operands : selected),
  ]
  const startsDependents =
    !['config', 'create', 'restart'].includes(command) && !isDryRun(invocation)
  const needed =
    startsDependents && !hasFlag(options, 'no-deps', 'no-start', 'no-up')
      ? withDependencies(project, { names: selected, among: here })
      : []
  if (command === 'up') return await up(session, needed)
  const startEarly = command === 'start' ? ['start'] : ['up', '--detach', '--no-deps']
  await awaitDependencies(session, needed, (ready) => session.runCompose(...startEarly, ...ready))
  await session.runCompose(...words)
}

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

/** Compose runs only once, unless some services can start before others. It then creates them all first. */
async function up(session: Session, needed: readonly string[]): Promise<void> {
  const { selected } = session
  const { invocation, compose } = session.found
  const { options } = invocation
  const isAttached = !hasFlag(options, 'detach', 'd', 'wait')
  let creation: Promise<void> | undefined
  const startEarly = async (ready: readonly string[]): Promise<void> => {
    creation ??= session.runCompose('up', ...toWords(options), '--no-start', ...selected)
    await creation
    await startCreated(session, ready, [
      ...options.filter(({ name }) => name === 'scale'),
      { name: 'detach', value: undefined },
    ])
  }
  const rest = await awaitDependencies(session, needed, startEarly).catch(async (thrown) => {
    if (creation && isAttached && compose.isInterrupted)
      await session.runCompose('stop', ...selected)
    throw thrown
  })
  if (!creation) return session.runCompose('up', ...toWords(options), ...selected)
  // Compose must also follow the services that have started early, but would run a finished job again.
  const followed = isAttached || hasFlag(options, 'wait') ? await session.placements() : []
  const running = followed.flatMap(({ service, own, state }) =>
    own && selected.includes(service) && !['completed', 'failed'].includes(state) ? service : [],
  )
  await startCreated(session, [...new Set([...rest, ...running])], options)
}

function startCreated(
  session: Session,
  services: readonly string[],
  options: readonly Option[],
): Promise<void> {
  const applicable = withoutOptions(options, ...creationOptions).filter(
    ({ name, value = '' }) =>
      !serviceOptions.includes(name) || services.includes(value.replace(/=.*/, '')),
  )
  return session.runCompose(
    'up',
    ...toWords(applicable),
    '--no-deps',
    '--no-recreate',
    '--pull=never',
    ...services,
  )
}
