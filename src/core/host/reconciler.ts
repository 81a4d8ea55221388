/**
 * Keeps resources in their desired state. A resource is any piece of kernel state other than routes, such as the bridge
 * or an nftables table.
 *
 * Each flush compares every resource's desired state with its last observed state, and asks an adapter to apply any
 * difference. A resource has at most one request in flight. It is created after the resources that it `dependsOn`, and
 * removed before them.
 *
 * Failures are retried with backoff, as are changes that another program immediately undoes. After a failure the
 * resource's state is unknown, unless the adapter saw that it is absent. Nothing is ever removed because a state is
 * unknown.
 */

import {
  type DesiredForwardRules,
  type DesiredResources,
  needsForwardRules,
  type ResourceFailure,
  type ResourceName,
  type ResourceReconcileRequest,
  type ResourceReconcileResult,
} from '../kernel/resources.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import { isDeepEqual } from '../step/equal.ts'
import { invariant } from '../step/invariant.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'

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
  readonly dependsOn?: readonly string[]
  /** If true, containers get no addresses until the agent has set up this resource in the kernel. */
  readonly withholdsAddresses?: boolean
  /** Minimum time between two attempts to write this resource's desired state to the kernel. */
  readonly writeIntervalMsMin?: Millis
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
  isInCachedState?(desired: T): boolean
  /**
   * Called with the outcome of each request. If the resource defines `isInKernel`, a success is reported only after a
   * kernel dump has verified it.
   */
  handleOutcome?(desired: T, outcome: ResourceReconcileResult): void
  problem(failure: ResourceFailure): Problem | undefined
}

interface TrackedResource {
  readonly name: string
  resource: KernelResource
  desired: unknown
  observed: ObservedResourceState<unknown>
  /**
   * The request in progress to bring the resource to its `desired` state. If `outcome` is set, the request has
   * finished, but the agent has yet to verify the result by rereading the kernel's state.
   */
  pendingRequest?: { readonly desired: unknown; outcome?: ResourceReconcileResult } | undefined
  /** When to write the resource to the kernel again, even if it appears to be in its desired state. */
  rewriteAt: Millis
  earliestWriteAt: Millis
  failures: number
  /**
   * True if the resource has been wanted at any time since the agent started. If it never was, anything found in the
   * kernel is a leftover from an earlier run.
   */
  wasDesired: boolean
  wasPresent: boolean
  /** True if `starling resync` has asked for this resource to be rewritten, even if it appears to be up to date. */
  isResyncRequested: boolean
}

const never = Number.POSITIVE_INFINITY

export class Reconciler {
  readonly #context: AgentContext
  readonly #timer: Timer
  readonly #slots: readonly TrackedResource[]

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
      rewriteAt: never,
      earliestWriteAt: 0,
      failures: 0,
      wasDesired: false,
      wasPresent: false,
      isResyncRequested: false,
    }))
  }

  /** True if every resource is in its desired state, has failed, or is waiting for a failed dependency. */
  get isSettled(): boolean {
    const isDone = (slot: TrackedResource) =>
      slot.failures > 0 || this.#dueAt(slot) === never || this.isInDesiredState(slot.name)
    return this.#slots.every((slot) => !slot.pendingRequest && isDone(slot))
  }

  replace(name: string, resource: KernelResource): void {
    this.#slot(name).resource = resource
  }

  isInDesiredState(name: string): boolean {
    const slot = this.#slot(name)
    return (
      !slot.pendingRequest &&
      slot.desired !== 'undecided' &&
      matchesDesiredState(slot, slot.desired)
    )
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

  /** True if a table whose shared chains `carrier` runs does not know its rules yet. */
  hasUndecidedTenant(carrier: NftTableDefinition): boolean {
    return this.#slots.some(
      ({ resource }) => resource.table?.carrier === carrier && resource.desired() === 'undecided',
    )
  }

  /** Called when another program has changed the firewall. */
  handleFirewallChange(): void {
    this.markDirty('survey')
    const rules = this.#slots.filter(({ name, resource }) => resource.table || name === 'opening')
    const isEnabled = ({ name, desired }: TrackedResource) =>
      typeof desired === 'object' &&
      (name !== 'opening' || needsForwardRules(desired as DesiredForwardRules))
    if (this.#slot('opening').desired) this.markDirty('opening')
    // If any of our nftables tables is enabled, recheck them all. Even a disabled table needs a check, because the
    // other program may have recreated the table by restoring a saved ruleset.
    if (rules.some(isEnabled)) for (const { name } of rules) this.markDirty(name)
  }

  /** Forces a rewrite of all our nftables tables, even those that appear to be up to date. Also ends every backoff. */
  resyncFirewall(): void {
    for (const slot of this.#slots) {
      slot.isResyncRequested = slot.resource.table !== undefined || slot.name === 'opening'
      if (slot.failures > 0) slot.earliestWriteAt = 0
    }
    this.handleFirewallChange()
  }

  /** Called when a resource may have changed behind the agent's back. */
  markDirty(name: string): void {
    this.#slot(name).rewriteAt = 0
    this.#context.wake('host')
  }

  /**
   * Recomputes each resource's desired state, and requests the changes that are due. Must not be called before the
   * first dump of kernel state.
   */
  flush(): void {
    for (const slot of this.#slots) {
      slot.desired = this.#computeDesiredState(slot)
      const dueAt = this.#dueAt(slot)
      if (dueAt <= this.#context.now) this.#request(slot)
      else this.#timer.dueBy(dueAt)
    }
  }

  /**
   * Handles the result of a request to change the named kernel resource. Returns true if the kernel's state must be
   * reread to verify the change.
   */
  handleResult(name: string, outcome: ResourceReconcileResult): boolean {
    const slot = this.#slot(name)
    if (!slot.pendingRequest) return false
    const { isInKernel, isInCachedState } = slot.resource
    const needsDump =
      outcome.error === undefined &&
      isInKernel !== undefined &&
      !isInCachedState?.(slot.pendingRequest.desired)
    if (needsDump) slot.pendingRequest.outcome = outcome
    else this.#finishRequest(slot, outcome)
    return needsDump
  }

  handleKernelDump(): void {
    for (const slot of this.#slots) {
      if (slot.pendingRequest?.outcome) this.#finishRequest(slot, slot.pendingRequest.outcome)
    }
  }

  #computeDesiredState(slot: TrackedResource): unknown {
    if (this.#dependenciesOf(slot).some(({ observed }) => observed.state === 'absent'))
      return undefined
    const desired = slot.resource.desired()
    const isDependent = (other: TrackedResource) =>
      other.resource.dependsOn?.includes(slot.name) &&
      (other.pendingRequest || !matchesDesiredState(other, undefined))
    const isHeld = desired === 'undecided' || (!desired && this.#slots.some(isDependent))
    return isHeld ? slot.desired : desired
  }

  #dueAt(slot: TrackedResource): Millis {
    const { desired, pendingRequest, rewriteAt, earliestWriteAt } = slot
    if (pendingRequest || desired === 'undecided') return never
    const isMissing = (need: TrackedResource) =>
      need.observed.state !== 'present' || (need.pendingRequest && !need.pendingRequest.desired)
    if (desired && this.#dependenciesOf(slot).some(isMissing)) return never
    return Math.max(earliestWriteAt, matchesDesiredState(slot, desired) ? rewriteAt : 0)
  }

  #request(slot: TrackedResource): void {
    const { now } = this.#context
    const { name: resource, desired, isResyncRequested } = slot
    const { table, writeIntervalMsMin = 0, recheckMs = never } = slot.resource
    slot.pendingRequest = { desired }
    slot.isResyncRequested = false
    slot.wasDesired ||= desired !== undefined
    slot.earliestWriteAt = now + writeIntervalMsMin
    slot.rewriteAt = desired ? now + recheckMs : never
    const request = {
      resource,
      desired,
      table,
      ...(isResyncRequested && { isResync: isResyncRequested }),
    }
    this.#context.emit({ type: 'reconcile', ...(request as ResourceReconcileRequest) })
  }

  #finishRequest(slot: TrackedResource, outcome: ResourceReconcileResult): void {
    const { name, resource, wasDesired } = slot
    const { error, isAbsent, foreignRule } = outcome
    const value = slot.pendingRequest?.desired
    slot.pendingRequest = undefined
    if (error) slot.observed = { state: isAbsent ? 'absent' : 'unknown' }
    else slot.observed = value ? { state: 'present', value } : { state: 'absent' }
    slot.wasPresent ||= slot.observed.state === 'present'
    resource.handleOutcome?.(value, outcome)
    // The `handleOutcome` callback may have shortened the resource's check interval (`recheckMs`). If so, bring the
    // next check forward.
    if (value)
      slot.rewriteAt = Math.min(slot.rewriteAt, this.#context.now + (resource.recheckMs ?? never))
    this.#context.reportProblems(
      `host/${name}`,
      wasDesired && error !== undefined && resource.problem({ ...outcome, error }),
      foreignRule !== undefined && {
        code: 'firewall-contested',
        part: resource.table?.part ?? name,
        rule: foreignRule,
      },
    )
    if (error && !wasDesired && slot.failures === 0) {
      this.#context.note({ code: 'sweep-failed', resource: name, error })
    }
    // Count a failure and back off if the write failed, or if another program immediately undid it.
    slot.failures = error || !matchesDesiredState(slot, value) ? slot.failures + 1 : 0
    if (slot.failures === 0) return
    slot.rewriteAt = 0
    slot.earliestWriteAt = this.#context.now + backoffMs(resource.backoff, slot.failures)
  }

  #dependenciesOf({ resource }: TrackedResource): TrackedResource[] {
    return (resource.dependsOn ?? []).map((name) => this.#slot(name))
  }

  #slot(name: string): TrackedResource {
    const slot = this.#slots.find((each) => each.name === name)
    invariant(slot !== undefined, 'every resource has a slot')
    return slot
  }
}

const matchesDesiredState = ({ resource, observed }: TrackedResource, desired: unknown): boolean =>
  resource.isInKernel?.(desired, observed) ?? matchesObservedState(desired, observed)

export const matchesObservedState = <T>(desired: T, observed: ObservedResourceState<T>): boolean =>
  observed.state === 'present'
    ? isDeepEqual(observed.value, desired)
    : observed.state === 'absent' && !desired
