/** Waits for the dependencies that run on other hosts. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError } from '../../../cli/session.ts'
import { pinnedHostOf } from '../core/plan/constraints.ts'
import {
  findUnmetDependencies,
  startableServices,
  type UnmetDependency,
} from '../core/plan/dependencies.ts'
import { withDependencies } from '../core/plan/project.ts'
import { formatHost } from '../core/plan/whereabouts.ts'
import type { Findings } from './findings.ts'
import { formatCommand, printNotice } from './notice.ts'

/** How long the operator has to start a dependency. As in Compose, one that is starting may take any time. */
const idleMsMax = 60_000
const pollMs = 250

/**
 * Returns the services that are still to be started, once all of them may start. Until then, it hands those that need
 * not wait to `startEarly`, because the other host may be waiting for them.
 */
export async function awaitDependencies(
  found: Findings,
  services: readonly string[],
  startEarly: (services: readonly string[]) => Promise<void>,
): Promise<readonly string[]> {
  const { project, timeoutMs, readPlacements } = found
  const hasTimeout = timeoutMs < Infinity
  let deadline = performance.now() + (hasTimeout ? timeoutMs : idleMsMax)
  let waiting = services
  const announced = new Set<string>()
  for (let { placements } = found; ; placements = await readPlacements()) {
    const unmet = findUnmetDependencies(project, waiting, placements)
    if (unmet.length === 0) return waiting
    const failed = unmet.filter(({ outlook }) => outlook === 'failed')
    if (failed.length > 0) throw giveUp(found, failed)
    const startable = startableServices(project, waiting, unmet)
    const upstream = withDependencies(project, {
      names: unmet.map(({ service }) => service),
      among: [...project.services.keys()],
    })
    const isProgressing =
      startable.length > 0 ||
      unmet.some(({ outlook }) => outlook === 'progressing') ||
      placements.some(
        ({ service, state, agentDown }) =>
          state === 'starting' && !agentDown && upstream.includes(service),
      )
    if (startable.length > 0) await startEarly(startable)
    waiting = waiting.filter((name) => !startable.includes(name))
    if (isProgressing && !hasTimeout) deadline = performance.now() + idleMsMax
    if (startable.length > 0) continue
    for (const text of unmet.map(describeWait)) {
      if (!announced.has(text)) printNotice(text)
      announced.add(text)
    }
    if (performance.now() > deadline) throw giveUp(found, unmet)
    await sleep(pollMs)
  }
}

const goals = {
  service_started: 'start',
  service_healthy: 'be healthy',
  service_completed_successfully: 'complete',
}

const describeWait = ({ service, placement, condition }: UnmetDependency): string =>
  `waiting for ${service} to ${goals[condition]} on ${placement ? formatHost(placement) : 'another host'}`

function giveUp(
  { project, invocation }: Findings,
  unmet: readonly UnmetDependency[],
): CommandError {
  const hostOf = ({ placement, service }: UnmetDependency) =>
    placement?.nodeName ?? pinnedHostOf(project.services.get(service) ?? {})
  const parts = Array.from(Map.groupBy(unmet, hostOf), ([host, all]) => {
    const services = [...new Set(all.map(({ service }) => service))]
    const fix = all[0]?.placement?.agentDown
      ? `bring ${host} back, or add --no-deps`
      : `on ${host ?? 'the host of your choice'}, run ${formatCommand(invocation, 'up', '-d', ...services)}`
    return `${all.slice(0, 1).map(describeCause)}: ${fix}`
  })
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
  const { state, agentDown } = placement ?? {}
  const cause = agentDown && state !== 'host-down' ? "whose host's agent is down" : texts.get(state)
  return `${dependent} needs ${service}, ${cause ?? `which is ${state}`}`
}
