/** Waits for the dependencies that run on other hosts. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../cli/session.ts'
import {
  findUnmetDependencies,
  startableServices,
  type UnmetDependency,
} from '../core/plan/placement.ts'
import { withDependencies } from '../core/plan/project.ts'
import { valuesOf } from './arguments.ts'
import { printNotice, type Session } from './session.ts'

/** How long the operator has to start a dependency. As in Compose, one that is starting may take any time. */
const idleSecondsMax = 60
const pollMs = 250

/**
 * Returns the services that are still to be started, once all of them may start. Until then, it hands those that need
 * not wait to `startEarly`, because the other host may be waiting for them.
 */
export async function awaitDependencies(
  session: Session,
  services: readonly string[],
  startEarly: (services: readonly string[]) => Promise<void>,
): Promise<readonly string[]> {
  const { project, invocation } = session.found
  const timeoutSeconds = Number(valuesOf(invocation.options, 'wait-timeout').at(-1))
  const inSeconds = (seconds: number) => performance.now() + 1_000 * seconds
  let deadline = inSeconds(timeoutSeconds || idleSecondsMax)
  let waiting = services
  const announced = new Set<string>()
  for (let { placements } = session.found.survey; ; placements = await session.placements()) {
    const unmet = findUnmetDependencies(project, waiting, placements)
    if (unmet.length === 0) return waiting
    const failed = unmet.filter(({ outlook }) => outlook === 'failed')
    if (failed.length > 0) throw giveUp(session, failed)
    const startable = startableServices(project, waiting, unmet)
    const upstream = withDependencies(project, {
      names: unmet.map(({ service }) => service),
      among: [...project.services.keys()],
    })
    const isProgressing =
      startable.length > 0 ||
      unmet.some(({ outlook }) => outlook === 'progressing') ||
      placements.some(({ service, state }) => state === 'starting' && upstream.includes(service))
    if (startable.length > 0) await startEarly(startable)
    waiting = waiting.filter((name) => !startable.includes(name))
    if (isProgressing && !timeoutSeconds) deadline = inSeconds(idleSecondsMax)
    if (startable.length > 0) continue
    for (const text of unmet.map(describeWait)) {
      if (!announced.has(text)) printNotice(text)
      announced.add(text)
    }
    if (performance.now() > deadline) throw giveUp(session, unmet)
    await sleep(pollMs)
  }
}

const goals = {
  service_started: 'start',
  service_healthy: 'be healthy',
  service_completed_successfully: 'complete',
}

const describeWait = ({ service, placement, condition }: UnmetDependency): string =>
  `waiting for ${service} to ${goals[condition]} on ${placement?.nodeName ?? 'another host'}`

function giveUp(session: Session, unmet: readonly UnmetDependency[]): CommandError {
  const parts = Array.from(
    Map.groupBy(unmet, ({ placement }) => placement?.nodeName),
    ([node, all]) => {
      const command = session.commandToStart([...new Set(all.map(({ service }) => service))])
      return `${all.slice(0, 1).map(describeCause)}: on ${node ?? 'the host of your choice'}, run ${command}`
    },
  )
  return new CommandError('dependency-not-ready', parts.join('; '))
}

function describeCause({ dependent, service, placement, outlook }: UnmetDependency): string {
  const texts = new Map([
    [undefined, 'which no host has'],
    ['host-down', 'whose host is down'],
    ['plain', 'which plain Compose runs'],
    ['failed', 'which has failed'],
    ['completed', 'which has exited'],
    ['running', outlook === 'failed' ? 'which has no health check' : 'which is still running'],
  ])
  return `${dependent} needs ${service}, ${texts.get(placement?.state) ?? `which is ${placement?.state}`}`
}
