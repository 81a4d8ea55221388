/**
 * Keeps all kernel state except routes as desired: observes, compares, applies and backs off. A failure makes a
 * resource unknown, and nothing is removed because something is unknown.
 */

import type {
  ResourceFailure,
  ResourceName,
  ResourceOutcome,
  ResourceRequest,
  Resources,
} from '../kernel/resources.ts'
import type { Table } from '../kernel/tables/table.ts'
import type { Problem } from '../note.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { invariant } from '../step/invariant.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

export type Observed<T> =
  | { readonly state: 'present'; readonly value: T }
  | { readonly state: 'absent' }
  | { readonly state: 'unknown' }

export interface Resource<T = unknown> {
  /** Set if the resource is an nftables table. */
  readonly table?: Table
  readonly backoff: Backoff
  /** These are created first and removed last. If one is seen to be absent, this resource is removed. */
  readonly needs?: readonly string[]
  /** No container gets an address until this run has written the resource. */
  readonly withholdsAddresses?: boolean
  /** Minimum time between two requests. */
  readonly spacingMs?: Millis
  /** Interval between checks, for state that can change without a notification. */
  readonly recheckMs?: Millis
  /** `undecided` leaves the last decision in force, or the kernel as an earlier run left it. */
  desired(): T | 'undecided'
  /** For state that dumps show: compares the kernel itself. Otherwise the last answer counts. */
  isInKernel?(desired: T, observed: Observed<T>): boolean
  /** True if the part that dumps show is known to be right already, which saves the dump. */
  isShown?(desired: T): boolean
  /** Called with each outcome. If `isInKernel` exists, a success waits for the dump that shows it. */
  applied?(desired: T, outcome: ResourceOutcome): void
  problem(failure: ResourceFailure): Problem | undefined
}

interface Slot {
  readonly name: string
  resource: Resource
  desired: unknown
  observed: Observed<unknown>
  /** The request in progress. With an `outcome` it waits for a dump. */
  pending?: { readonly desired: unknown; outcome?: ResourceOutcome } | undefined
  /** When to apply it again although nothing is known to differ. */
  dirtyAt: Millis
  readyAt: Millis
  failures: number
  /** False while this run only sweeps what an earlier one may have left. */
  wasDesired: boolean
  wasPresent: boolean
  /** The next request is for `starling resync`. */
  isResync: boolean
}

const never = Number.POSITIVE_INFINITY

export class Reconciler {
  readonly #context: Context
  readonly #timer: Timer
  readonly #slots: readonly Slot[]

  /** `timer` leads to another `flush`. */
  constructor(context: Context, timer: Timer, resources: Readonly<Record<string, Resource>>) {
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

  /** True if each resource is as desired, has failed, or waits for one that has. */
  get isSettled(): boolean {
    const isDone = (slot: Slot) =>
      slot.failures > 0 || this.#dueAt(slot) === never || this.isMet(slot.name)
    return this.#slots.every((slot) => !slot.pending && isDone(slot))
  }

  replace(name: string, resource: Resource): void {
    this.#slot(name).resource = resource
  }

  isMet(name: string): boolean {
    const slot = this.#slot(name)
    return !slot.pending && slot.desired !== 'undecided' && matches(slot, slot.desired)
  }

  /** The state that was last applied. Undefined if it is absent or unknown. */
  observed<Name extends ResourceName>(name: Name): Resources[Name] | undefined
  observed<State>(table: Table<State>): State | undefined
  observed(resource: string | Table): unknown {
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
    // A saved rule set that is restored may also bring back parts that are off.
    if (rules.some(({ desired }) => typeof desired === 'object'))
      for (const { name } of rules) this.markDirty(name)
  }

  /** Writes all tables again, whatever the adapter believes them to hold. */
  resyncFirewall(): void {
    for (const slot of this.#slots) slot.isResync = slot.resource.table !== undefined
    this.firewallChanged()
  }

  /** Called when a resource may have changed behind the agent's back. */
  markDirty(name: string): void {
    this.#slot(name).dirtyAt = 0
    this.#context.wake('host')
  }

  /** Must be called only once the kernel has been read. */
  flush(): void {
    for (const slot of this.#slots) {
      slot.desired = this.#decide(slot)
      const dueAt = this.#dueAt(slot)
      if (dueAt <= this.#context.now) this.#request(slot)
      else this.#timer.dueBy(dueAt)
    }
  }

  /** Returns true if only a dump shows the result. */
  answered(name: string, outcome: ResourceOutcome): boolean {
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
    this.#context.emit({ type: 'reconcile', ...(request as ResourceRequest) })
  }

  #conclude(slot: Slot, outcome: ResourceOutcome): void {
    const { name, resource, wasDesired } = slot
    const { error, isAbsent } = outcome
    const value = slot.pending?.desired
    slot.pending = undefined
    if (error) slot.observed = { state: isAbsent ? 'absent' : 'unknown' }
    else slot.observed = value ? { state: 'present', value } : { state: 'absent' }
    slot.wasPresent ||= slot.observed.state === 'present'
    resource.applied?.(value, outcome)
    // The outcome may have shortened the interval.
    if (value)
      slot.dirtyAt = Math.min(slot.dirtyAt, this.#context.now + (resource.recheckMs ?? never))
    this.#context.report(
      `host/${name}`,
      wasDesired && error !== undefined && resource.problem({ ...outcome, error }),
    )
    if (error && !wasDesired && slot.failures === 0) {
      this.#context.note({ code: 'sweep-failed', resource: name, error })
    }
    // A change that another program undoes at once is repeated as slowly as one that fails.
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
  resource.isInKernel?.(desired, observed) ?? isObserved(desired, observed)

export const isObserved = <T>(desired: T, observed: Observed<T>): boolean =>
  observed.state === 'present'
    ? isEqual(observed.value, desired)
    : observed.state === 'absent' && !desired
