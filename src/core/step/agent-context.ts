/**
 * The context that all of the agent's components share: the current time, the effects requested while handling this
 * event, timers, and ongoing problems.
 */

import type { NodeId } from '../records/record.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { Effect, FeatureEffect } from '../vocabulary/effect.ts'
import type { LogNote, Problem } from '../vocabulary/note.ts'
import type { SyncMessage } from '../vocabulary/sync-message.ts'
import type { AgentView } from '../vocabulary/view.ts'
import { isDeepEqual } from './equal.ts'
import type { Millis, Rng } from './rng.ts'
import { Timer, type TimerDeadlines } from './timer.ts'

/** The agent's components, in the order in which they run after each event. Only those scheduled with `wake` run. */
export const componentsInRunOrder = [
  'record',
  'cluster',
  'claims',
  'liveness',
  'keeping',
  'digest',
  'subnets',
  'lists',
  'leases',
  'features',
  'routing',
  'host',
  'paths',
  'own-state',
] as const

export type AgentComponentName = (typeof componentsInRunOrder)[number]

export type AgentPrecondition =
  /** This node has received the other nodes' records, or knows that there are no other nodes. */
  | 'cluster'
  /** The kernel's state has been read. */
  | 'kernel'
  /** The agent has looked up the addresses of the uplink, the interface that leads to other hosts. */
  | 'uplink'
  | 'admission'
  /** No other host is known to be using this node's identity. */
  | 'identity'
  /** This node has not left the cluster. */
  | 'membership'

export type ProblemsByTopic = Map<string, readonly Problem[]>

export const flattenProblems = (byTopic: ProblemsByTopic): Problem[] =>
  [...byTopic].sort(([a], [b]) => (a < b ? -1 : 1)).flatMap(([, all]) => all)

export class AgentContext {
  readonly config: CoreConfig
  readonly rng: Rng
  readonly startedAt: Millis
  now: Millis
  /**
   * True while a command is waiting for the kernel to be up to date. Updates that are normally rate-limited must then
   * run immediately.
   */
  isKernelAwaited = false
  /** True after `starling purge` has removed this host's routes, until `starling resync` restores them. */
  isPurged = false
  readonly #deadlines: TimerDeadlines = new Map()
  readonly #problems: ProblemsByTopic
  readonly #scheduledComponents = new Set<AgentComponentName>()
  readonly #unmetPreconditions = new Set<AgentPrecondition>(['cluster', 'kernel', 'uplink'])
  #effects: Effect[] = []
  #deferredEffects: Effect[] = []

  /**
   * `problems` collects the problems to show to the operator. This class offers no way to read it, so that no component
   * can base a decision on a reported problem.
   */
  constructor(config: CoreConfig, rng: Rng, now: Millis, problems: ProblemsByTopic) {
    this.#problems = problems
    this.config = config
    this.rng = rng
    this.startedAt = now
    this.now = now
  }

  /**
   * The current time in milliseconds since 1970. It does not jump if the system clock is changed while the agent runs.
   */
  get wallMs(): Millis {
    return this.now + this.config.wallOffsetMs
  }

  get requiresCertificates(): boolean {
    return this.config.admission?.mode === 'signed'
  }

  emit(effect: Effect): void {
    this.#effects.push(effect)
  }

  /** Emits the effect after all other effects of this step, so that it does not delay route changes. */
  emitLast(effect: Effect): void {
    this.#deferredEffects.push(effect)
  }

  emitToFeatures(effect: FeatureEffect): void {
    this.emit({ type: 'feature', effect })
  }

  send(peer: NodeId, message: SyncMessage): void {
    this.emit({ type: 'send', peer, message })
  }

  note(...notes: readonly LogNote[]): void {
    for (const note of notes) this.emit({ type: 'note', note })
  }

  takeEffects(): Effect[] {
    const effects = [...this.#effects, ...this.#deferredEffects]
    this.#effects = []
    this.#deferredEffects = []
    return effects
  }

  // Schedules the given components to run after the current event.

  wake(...woken: readonly AgentComponentName[]): void {
    for (const component of woken) this.#scheduledComponents.add(component)
  }

  /** Dequeues the next component that is scheduled to run. */
  takeScheduledComponent(): AgentComponentName | undefined {
    if (this.#scheduledComponents.size === 0) return undefined
    const next = componentsInRunOrder.find((component) => this.#scheduledComponents.has(component))
    if (next) this.#scheduledComponents.delete(next)
    return next
  }

  /** True if all preconditions for claiming subnets and publishing the record are met. */
  get isReady(): boolean {
    return this.#unmetPreconditions.size === 0
  }

  /** True once this node has synchronized its records with another node, or knows that no other node exists. */
  get isInSync(): boolean {
    return this.isMet('cluster')
  }

  get phase(): AgentView['phase'] {
    if (!this.isMet('membership')) return 'left'
    if (this.isPurged) return 'purged'
    return this.isInSync ? 'in-sync' : 'joining'
  }

  isMet(need: AgentPrecondition): boolean {
    return !this.#unmetPreconditions.has(need)
  }

  markMet(need: AgentPrecondition): void {
    if (this.#unmetPreconditions.delete(need)) this.#handleReadinessChange()
  }

  markUnmet(need: AgentPrecondition): void {
    if (this.#unmetPreconditions.has(need)) return
    this.#unmetPreconditions.add(need)
    this.#handleReadinessChange()
  }

  #handleReadinessChange(): void {
    this.wake('record', 'claims', 'liveness', 'lists')
  }

  // Timers

  createTimer(name: string, run: () => void): Timer {
    return new Timer(name, run, this, this.#deadlines)
  }

  runDueTimers(): void {
    const due = [...this.#deadlines].filter(([, at]) => at <= this.now).map(([timer]) => timer)
    for (const timer of due) this.#deadlines.delete(timer)
    for (const timer of due) timer.run()
  }

  cancelTimers(): void {
    this.#deadlines.clear()
  }

  nextDeadline(): { readonly at: Millis; readonly reason: string } {
    let next = { at: Number.POSITIVE_INFINITY, reason: 'nothing' }
    for (const [{ name }, at] of this.#deadlines) if (at < next.at) next = { at, reason: name }
    return next
  }

  // The problems recorded here are for the operator's information only. The agent must never base a decision on them.

  /**
   * Replaces the problems previously reported under the key `topic` with `found`, and logs the new ones. Pass no
   * problems to clear the topic.
   */
  reportProblems(topic: string, ...found: readonly (Problem | false | undefined)[]): void {
    const before = this.#problems.get(topic) ?? []
    const problems = found.filter((problem) => typeof problem === 'object')
    if (problems.length > 0) this.#problems.set(topic, problems)
    else this.#problems.delete(topic)
    this.note(...problems.filter((problem) => !before.some((old) => isDeepEqual(old, problem))))
  }
}
