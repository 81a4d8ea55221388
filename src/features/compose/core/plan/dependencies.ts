/** Decides when the dependencies on other hosts let a service start. */

import type { ServicePlacement } from './placement.ts'
import {
  type Dependency,
  dependenciesOf,
  type Project,
  replicasOf,
  withDependencies,
} from './project.ts'

export interface UnmetDependency extends Dependency {
  readonly dependent: string
  readonly service: string
  /** Undefined if no host has the service. */
  readonly placement: ServicePlacement | undefined
  /** `progressing` ends by itself, `idle` needs the operator, and `failed` is final. */
  readonly outlook: 'progressing' | 'idle' | 'failed'
}

/** Finds the unmet dependencies of `waiting` on other services. Compose itself orders those among `waiting`. */
export function findUnmetDependencies(
  project: Project,
  waiting: readonly string[],
  placements: readonly ServicePlacement[],
): UnmetDependency[] {
  return waiting.flatMap((dependent) =>
    dependenciesOf(project, dependent).flatMap(([service, dependency]) => {
      const definition = project.services.get(service) ?? {}
      if (waiting.includes(service) || definition.provider || replicasOf(definition) === 0)
        return []
      // An agent that has restarted takes a server that was stopped for a job that has completed.
      const isServer = definition.restart === 'always' || definition.restart === 'unless-stopped'
      const all = placements.filter((each) => each.service === service)
      const outlookOf = ({ state, agentDown }: ServicePlacement): Outlook => {
        const known = isServer && state === 'completed' ? 'stopped' : state
        const outlook = outlooks[dependency.condition].get(known) ?? 'idle'
        return agentDown && outlook === 'progressing' ? 'idle' : outlook
      }
      // One host is enough, so that a dead one does not hold up the others.
      const [placement] = all.toSorted(
        (a, b) => byHope.indexOf(outlookOf(a)) - byHope.indexOf(outlookOf(b)),
      )
      const outlook = placement ? outlookOf(placement) : 'idle'
      if (outlook === 'met' || (dependency.required === false && outlook !== 'progressing'))
        return []
      return { ...dependency, dependent, service, placement, outlook }
    }),
  )
}

export const startableServices = (
  project: Project,
  waiting: readonly string[],
  unmet: readonly UnmetDependency[],
): string[] =>
  waiting.filter((name) => {
    const needed = withDependencies(project, { names: [name], among: waiting })
    return !unmet.some(({ dependent }) => needed.includes(dependent))
  })

type Outlook = UnmetDependency['outlook'] | 'met'

const byHope: readonly Outlook[] = ['met', 'progressing', 'idle', 'failed']

const byState = (states: Readonly<Record<string, Outlook>>) =>
  new Map(Object.entries<Outlook>({ creating: 'progressing', ...states }))

/** The health of a container that `starling compose` did not start is `unknown`, and must not block for ever. */
const outlooks: Readonly<Record<Dependency['condition'], ReadonlyMap<string, Outlook>>> = {
  service_started: byState({
    starting: 'met',
    running: 'met',
    restarting: 'met',
    healthy: 'met',
    unhealthy: 'met',
    completed: 'met',
    unknown: 'met',
  }),
  service_healthy: byState({
    healthy: 'met',
    unknown: 'met',
    starting: 'progressing',
    unhealthy: 'failed',
    restarting: 'failed',
    running: 'failed',
  }),
  service_completed_successfully: byState({
    completed: 'met',
    starting: 'progressing',
    running: 'progressing',
    restarting: 'progressing',
    healthy: 'progressing',
    unhealthy: 'progressing',
    failed: 'failed',
  }),
}
