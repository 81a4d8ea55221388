/** Finds the keys of a stack file that would not have Swarm's meaning. */

import { unknownConstraintsOf } from './constraints.ts'
import { replicasOf, type Service } from './project.ts'
import { findExclusiveKey, hasFixedPort, parseDurationMs } from './stack.ts'
import { findUnknownTemplate } from './templates.ts'

/** Docker's own delay between restarts grows from 0.1 s to a minute. From this length on, a delay is meant as a schedule. */
const scheduleMs = 30_000

/** `replicas` are those of this host. */
export function findStackLimits(
  name: string,
  service: Service,
  replicas: number,
): Record<'cause' | 'fix', string>[] {
  if (!service.stack) return []
  const { placement, resources, restart_policy, update_config } = service.deploy ?? {}
  const { delay, max_attempts } = restart_policy ?? {}
  const { failure_action, max_failure_ratio, order } = update_config ?? {}
  const [constraint] = unknownConstraintsOf(service)
  const template = findUnknownTemplate(service)
  const exclusive = order === 'start-first' && findExclusiveKey(service)
  const behindProxy = 'let a proxy or the label starling.lan publish the port'
  const limits: readonly (readonly [isMet: unknown, what: string, fix?: string])[] = [
    [
      constraint,
      `the constraint ${constraint}, which only Swarm can check`,
      'write node.hostname == NAME in its place',
    ],
    [
      placement?.preferences && replicasOf(service) > 1,
      'deploy.placement.preferences, which needs a scheduler',
      'write max_replicas_per_node in its place',
    ],
    [
      replicas > (placement?.max_replicas_per_node || replicas),
      `${replicas} replicas on one host despite max_replicas_per_node`,
      'run it with --cluster on enough hosts',
    ],
    [
      resources?.reservations?.generic_resources,
      'deploy.resources.reservations.generic_resources, which only Swarm can assign',
    ],
    [
      parseDurationMs(delay) >= scheduleMs,
      `deploy.restart_policy.delay: ${delay}, and Docker would restart it at once`,
      'let the container sleep instead',
    ],
    [
      max_attempts && !/^no$|:/.test(service.restart ?? ''),
      'deploy.restart_policy.max_attempts, which Docker counts only for on-failure without a window',
    ],
    [
      failure_action === 'continue',
      'deploy.update_config.failure_action: continue, and an update would stop at a failure',
    ],
    [
      max_failure_ratio,
      'deploy.update_config.max_failure_ratio, and an update would stop at the first failure',
    ],
    [
      exclusive,
      `order: start-first, but would stop first because of its ${exclusive}`,
      exclusive === 'ports' ? behindProxy : 'remove one of them',
    ],
    [
      replicas > 1 && hasFixedPort(service),
      'replicas with published ports, which would lead only to the first',
      behindProxy,
    ],
    [template, `the template ${template}, which only Swarm can fill in`],
  ]
  return limits.flatMap(([isMet, what, fix = 'remove it']) =>
    isMet ? { cause: `${name} has ${what}`, fix } : [],
  )
}
