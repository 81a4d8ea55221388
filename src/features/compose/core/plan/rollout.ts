/** Orders the runs of Compose on several hosts. */

import type { Assignment } from './assignment.ts'
import { dependenciesOf, type Project } from './project.ts'

/** One service on one host. */
export type Unit = Readonly<Record<'node' | 'service', string>>

export interface Prerequisite extends Unit {
  /** True if its failure holds nothing up. */
  readonly isOptional?: boolean
}

/** One run of Compose, which orders its own services. */
export interface Step {
  readonly node: string
  readonly services: readonly string[]
  /** These must be healthy, or have completed if they are jobs. */
  readonly waitsFor: readonly Prerequisite[]
}

interface Task extends Unit {
  readonly after: (Prerequisite & { readonly task: Task; readonly isAwaited: boolean })[]
}

/**
 * Returns rounds, whose steps run at once on different hosts. The `running` copies of a service follow each other, and
 * its new ones, so that a bad version stops at the first.
 */
export function planRollout(
  project: Project,
  assignment: Assignment,
  running: readonly Unit[],
): Step[][] {
  let left = linkTasks(project, assignment, running)
  const rounds: Step[][] = []
  while (left.length > 0) {
    const held = new Set<Task>()
    const open = new Set(left)
    const isHeld = ({ node, after }: Task) =>
      after.some(({ task }) => open.has(task) && (task.node !== node || held.has(task)))
    for (let size = -1; size < held.size; ) {
      size = held.size
      for (const task of left.filter(isHeld)) held.add(task)
    }
    // Compose refuses a cycle, unless it has been told to check nothing.
    if (held.size === left.length) held.clear()
    const byNode = Map.groupBy(
      left.filter((task) => !held.has(task)),
      ({ node }) => node,
    )
    rounds.push(
      Array.from(byNode, ([node, tasks]) => ({
        node,
        services: tasks.map(({ service }) => service),
        waitsFor: tasks
          .flatMap(({ after }) => after)
          .filter(({ task, isAwaited }) => isAwaited && !open.has(task))
          .map(({ node, service, isOptional = false }) => ({ node, service, isOptional })),
      })),
    )
    left = left.filter((task) => held.has(task))
  }
  return rounds
}

function linkTasks(project: Project, assignment: Assignment, running: readonly Unit[]): Task[] {
  const byService = new Map(
    Array.from(assignment, ([service, nodes]) => [
      service,
      nodes.map((node): Task => ({ node, service, after: [] })),
    ]),
  )
  const isRunning = ({ node, service }: Unit) =>
    running.some((each) => each.node === node && each.service === service)
  for (const [service, tasks] of byService) {
    const dependencies = dependenciesOf(project, service).flatMap(([other, dependency]) =>
      (byService.get(other) ?? []).map((task) => ({
        ...task,
        task,
        isAwaited: dependency.condition !== 'service_started',
        isOptional: dependency.required === false,
      })),
    )
    for (const { after } of tasks) after.push(...dependencies)
    let before = tasks.filter((task) => !isRunning(task))
    for (const next of tasks.filter(isRunning)) {
      next.after.push(...before.map((task) => ({ ...task, task, isAwaited: true })))
      before = [next]
    }
  }
  return [...byService.values()].flat()
}
