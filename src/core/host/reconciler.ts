/**
 * Keeps resources in their desired state. A resource is any piece of kernel state other than routes, such as the bridge
 * or an nftables table.
 *
 * Each flush compares every resource's desired state with its last observed state, and asks an adapter to apply any
 * difference. A resource has at most one request in flight. It is created after the resources that it `needs`, and
 * removed before them.
 *
 * Failures are retried with backoff, as are changes that another program immediately undoes. After a failure the
 * resource's state is unknown, unless the adapter saw that it is absent. Nothing is ever removed because a state is
 * unknown.
 */

import type {
  DesiredResources,
  ResourceFailure,
  ResourceName,
  ResourceReconcileRequest,
  ResourceReconcileResult,
} from '../kernel/resources.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { Problem } from '../note.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { AgentContext } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { invariant } from '../step/invariant.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

export type ObservedResourceState<T> =
  | { readonly state: 'present'; readonly value: T }
  | { readonly state: 'absent' }
  | { readonly state: 'unknown' }

export interface KernelResource<T = unknown> {
  /** The table's definition, if this resource is an nftables table. */
  readonly table?: NftTableDefinition
  readonly backoff: Backoff
  /**
   * The resources that this resource depends on. Dependencies are created first and removed last. If a dependency
   * disappears, this resource is removed too.
   */
  readonly needs?: readonly string[]
  /** If true, containers get no addresses until the agent has set up this resource in the kernel. */
  readonly withholdsAddresses?: boolean
  /** Minimum time between two attempts to write this resource's desired state to the kernel. */
  readonly spacingMs?: Millis
  /** Interval between checks, for state that can change without a notification. */
  readonly recheckMs?: Millis
  /**
   * Returns the desired state. If the result is `undecided`, the reconciler keeps using the previous desired state. If
   * there is no previous state, it leaves the kernel untouched.
   */
  desired(): T | 'undecided'
  /**
   * True if the latest kernel dump shows the desired state. If a resource omits this method, the kernel is assumed to
   * still have the state that was last applied.
   */
  isInKernel?(desired: T, observed: ObservedResourceState<T>): boolean
  /**
   * True if the cached kernel state already matches `desired`. In that case, there is no need to reread the kernel's
   * state to verify a write.
   */
  isShown?(desired: T): boolean
  /**
   * Called with the outcome of each request. If the resource defines `isInKernel`, a success is reported only after a
   * kernel dump has verified it.
   */
  applied?(desired: T, outcome: ResourceReconcileResult): void
  problem(failure: ResourceFailure): Problem | undefined
}

interface Slot {
  readonly name: string
  resource: KernelResource
  desired: unknown
  observed: ObservedResourceState<unknown>
  /**
   * The request in progress to bring the resource to its `desired` state. If `outcome` is set, the request has
   * finished, but the agent has yet to verify the result by rereading the kernel's state.
   */
  pending?: { readonly desired: unknown; outcome?: ResourceReconcileResult } | undefined
  /** When to write the resource to the kernel again, even if it appears to be in its desired state. */
  dirtyAt: Millis
  readyAt: Millis
  failures: number
  /**
   * True if the resource has been wanted at any time since the agent started. If false, the agent only cleans up what
   * an earlier run left behind.
   */
  wasDesired: boolean
  wasPresent: boolean
  /** True if `starling resync` has asked for this resource to be rewritten, even if it appears to be up to date. */
  isResync: boolean
}

const never = Number.POSITIVE_INFINITY

export class Reconciler {
  readonly #context: AgentContext
  readonly #timer: Timer
  readonly #slots: readonly Slot[]

  /** The caller must set up `timer` so that this reconciler's `flush` runs whenever it fires. */
  constructor(
    context: AgentContext,
    timer: Timer,
    resources: Readonly<Record<string, KernelResource>>,
  ) {
    this.#context = context
    this.#timer = timer
    this.#slots = Object.entries(resources).map(([name, resource]) => ({
      name,
      resource,
      desired: 'undecided',
      observed: { state: 'unknown' },
      dirtyAt: never,
      readyAt: 0,
      failures: 0,
      wasDesired: false,
      wasPresent: false,
      isResync: false,
    }))
  }

  /** True if every resource is in its desired state, has failed, or is waiting for a failed dependency. */
  get isSettled(): boolean {
    const isDone = (slot: Slot) =>
      slot.failures > 0 || this.#dueAt(slot) === never || this.isMet(slot.name)
    return this.#slots.every((slot) => !slot.pending && isDone(slot))
  }

  replace(name: string, resource: KernelResource): void {
    this.#slot(name).resource = resource
  }

  isMet(name: string): boolean {
    const slot = this.#slot(name)
    return !slot.pending && slot.desired !== 'undecided' && matches(slot, slot.desired)
  }

  /**
   * Returns the state that was last applied to a resource. Returns undefined if the resource is absent or its state is
   * unknown.
   */
  observed<Name extends ResourceName>(name: Name): DesiredResources[Name] | undefined
  observed<State>(table: NftTableDefinition<State>): State | undefined
  observed(resource: string | NftTableDefinition): unknown {
    const { observed } = this.#slot(typeof resource === 'string' ? resource : resource.name)
    return observed.state === 'present' ? observed.value : undefined
  }

  get withholdsAddresses(): boolean {
    return this.#slots.some(
      ({ resource, wasPresent }) => resource.withholdsAddresses && !wasPresent,
    )
  }

  /** Called when another program has changed the firewall. */
  firewallChanged(): void {
    this.markDirty('survey')
    this.markDirty('transit')
    const rules = this.#slots.filter(({ name, resource }) => resource.table || name === 'opening')
    // The other program may have damaged our firewall rules, so recheck all our nftables tables, unless we use no
    // rules at all. Recheck even the disabled tables: restoring a saved ruleset may have brought them back.
    if (rules.some(({ desired }) => typeof desired === 'object'))
      for (const { name } of rules) this.markDirty(name)
  }

  /** Forces a rewrite of all our nftables tables, even those that appear to be up to date. */
  resyncFirewall(): void {
    for (const slot of this.#slots) slot.isResync = slot.resource.table !== undefined
    this.firewallChanged()
  }

  /** Called when a resource may have changed behind the agent's back. */
  markDirty(name: string): void {
    this.#slot(name).dirtyAt = 0
    this.#context.wake('host')
  }

  /**
   * Recomputes each resource's desired state, and requests the changes that are due. Must not be called before the
   * first dump of kernel state.
   */
  flush(): void {
    for (const slot of this.#slots) {
      slot.desired = this.#decide(slot)
      const dueAt = this.#dueAt(slot)
      if (dueAt <= this.#context.now) this.#request(slot)
      else this.#timer.dueBy(dueAt)
    }
  }

  /**
   * Handles the result of a request to change the named kernel resource. Returns true if the kernel's state must be
   * reread to verify the change.
   */
  answered(name: string, outcome: ResourceReconcileResult): boolean {
    const slot = this.#slot(name)
    if (!slot.pending) return false
    const { isInKernel, isShown } = slot.resource
    const needsDump =
      outcome.error === undefined && isInKernel !== undefined && !isShown?.(slot.pending.desired)
    if (needsDump) slot.pending.outcome = outcome
    else this.#conclude(slot, outcome)
    return needsDump
  }

  dumped(): void {
    for (const slot of this.#slots) {
      if (slot.pending?.outcome) this.#conclude(slot, slot.pending.outcome)
    }
  }

  #decide(slot: Slot): unknown {
    if (this.#needsOf(slot).some(({ observed }) => observed.state === 'absent')) return undefined
    const desired = slot.resource.desired()
    const isUser = (other: Slot) =>
      other.resource.needs?.includes(slot.name) && (other.pending || !matches(other, undefined))
    const isHeld = desired === 'undecided' || (!desired && this.#slots.some(isUser))
    return isHeld ? slot.desired : desired
  }

  #dueAt(slot: Slot): Millis {
    const { desired, pending, dirtyAt, readyAt } = slot
    if (pending || desired === 'undecided') return never
    const isMissing = (need: Slot) =>
      need.observed.state !== 'present' || (need.pending && !need.pending.desired)
    if (desired && this.#needsOf(slot).some(isMissing)) return never
    return Math.max(readyAt, matches(slot, desired) ? dirtyAt : 0)
  }

  #request(slot: Slot): void {
    const { now } = this.#context
    const { name: resource, desired, isResync } = slot
    const { table, spacingMs = 0, recheckMs = never } = slot.resource
    slot.pending = { desired }
    slot.isResync = false
    slot.wasDesired ||= desired !== undefined
    slot.readyAt = now + spacingMs
    slot.dirtyAt = desired ? now + recheckMs : never
    const request = { resource, desired, table, ...(isResync && { isResync }) }
    this.#context.emit({ type: 'reconcile', ...(request as ResourceReconcileRequest) })
  }

  #conclude(slot: Slot, outcome: ResourceReconcileResult): void {
    const { name, resource, wasDesired } = slot
    const { error, isAbsent } = outcome
    const value = slot.pending?.desired
    slot.pending = undefined
    if (error) slot.observed = { state: isAbsent ? 'absent' : 'unknown' }
    else slot.observed = value ? { state: 'present', value } : { state: 'absent' }
    slot.wasPresent ||= slot.observed.state === 'present'
    resource.applied?.(value, outcome)
    // The `applied` callback may have shortened the resource's check interval (`recheckMs`). If so, bring the next
    // check forward.
    if (value)
      slot.dirtyAt = Math.min(slot.dirtyAt, this.#context.now + (resource.recheckMs ?? never))
    this.#context.report(
      `host/${name}`,
      wasDesired && error !== undefined && resource.problem({ ...outcome, error }),
    )
    if (error && !wasDesired && slot.failures === 0) {
      this.#context.note({ code: 'sweep-failed', resource: name, error })
    }
    // Count a failure and back off if the write failed, or if another program immediately undid it.
    slot.failures = error || !matches(slot, value) ? slot.failures + 1 : 0
    if (slot.failures === 0) return
    slot.dirtyAt = 0
    slot.readyAt = this.#context.now + backoffMs(resource.backoff, slot.failures)
  }

  #needsOf({ resource }: Slot): Slot[] {
    return (resource.needs ?? []).map((name) => this.#slot(name))
  }

  #slot(name: string): Slot {
    const slot = this.#slots.find((each) => each.name === name)
    invariant(slot !== undefined, 'every resource has a slot')
    return slot
  }
}

const matches = ({ resource, observed }: Slot, desired: unknown): boolean =>
  resource.isInKernel?.(desired, observed) ?? matchesObservedState(desired, observed)

export const matchesObservedState = <T>(desired: T, observed: ObservedResourceState<T>): boolean =>
  observed.state === 'present'
    ? isEqual(observed.value, desired)
    : observed.state === 'absent' && !desired
