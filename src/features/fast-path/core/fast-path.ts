/**
 * Decides when the flowtable is written anew.
 *
 * A flow passes no rule again, and remembers its container's port and MAC address. So whenever something changes that
 * could end a connection, the whole flowtable is replaced. That harms no connection: each one meets the rules again,
 * and returns to the fast path if they still let it pass.
 */

import type {
  Base,
  FeatureStateMachine,
  FeatureStateMachineFactory,
} from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { backoffMs } from '../../../core/step/backoff.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import {
  type DesiredFlowtable,
  deriveFlowtable,
  type FlowtableDevice,
  reasonToOffloadNothing,
} from './flowtable.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    fastPath:
      | { readonly type: 'flowtable-ports-read'; readonly ports: readonly FlowtableDevice[] }
      | { readonly type: 'flowtable-written' }
      | { readonly type: 'host-rules-changed' }
      /** The kernel has no flowtable. `error` is undefined if a device vanished during the write, or the owner was killed. */
      | { readonly type: 'flowtable-lost'; readonly error: string | undefined }
      | { readonly type: 'busy-subnets-read'; readonly addresses: readonly Address[] }
  }
}

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    fastPath: /** Answered by `flowtable-ports-read`. */
      | { readonly type: 'read-flowtable-ports' }
      /** Removes the flowtable, and writes the new one, if any. Answered by `flowtable-written` or `flowtable-lost`. */
      | { readonly type: 'write-flowtable'; readonly flowtable: DesiredFlowtable | undefined }
      /** Answered by `busy-subnets-read`, unless the table is just being replaced. */
      | { readonly type: 'read-busy-subnets' }
  }
}

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly fastPath?: {
      /** Why no connection takes the fast path, or undefined if connections can. */
      readonly obstacle: string | undefined
    }
  }
}

/** Lets a starting container finish first, and joins the changes that it causes. */
const checkDelayMs = 250
/** Also limits how long an offloaded connection can continue after it was revoked. */
const writeIntervalMsMin = 1_000
/**
 * The limit covers the changes that the agent does not see, such as a container's new MAC address. Lifetimes begin
 * short, because the agent's start flushes the bridge's neighbours, and a flow that begins without its container's MAC
 * address is fast in one direction only.
 */
const lifetimeMs = { min: 2_000, max: 30_000 }
const retryBackoff = { minMs: writeIntervalMsMin, maxMs: 60_000 }
const trafficReadIntervalMs = 4_000

interface Write {
  readonly flowtable: DesiredFlowtable | undefined
  /** The leases, the policy and the host's rules under which flows enter this flowtable, compared by identity. */
  readonly premises: readonly unknown[]
  readonly expiresAt: Millis
}

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new FastPath(context, base)

class FastPath implements FeatureStateMachine {
  readonly view: FeatureStateMachine['view'] = { fastPath: this }
  readonly #context: AgentContext
  readonly #base: Base
  readonly #checkTimer: Timer
  readonly #trafficTimer: Timer
  /** Undefined before the first write, and after a failure. */
  #lastWrite: Write | undefined
  #isWriting = false
  #earliestWriteAt: Millis = 0
  #hostRulesRevision = 0
  #failures = 0
  #error: string | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#checkTimer = context.createTimer('fast-path', () =>
      context.emitToFeatures({ type: 'read-flowtable-ports' }),
    )
    this.#trafficTimer = context.createTimer('fast-path-traffic', () => this.#readTraffic())
  }

  get obstacle(): string | undefined {
    return reasonToOffloadNothing(this.#context.config, this.#base) ?? this.#error
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'flowtable-ports-read') this.#writeIfOutdated(event.ports)
    if (event.type === 'flowtable-written') this.#handleWritten()
    if (event.type === 'host-rules-changed') this.#handleHostRulesChange()
    if (event.type === 'flowtable-lost') this.#handleLost(event.error)
    if (event.type === 'busy-subnets-read') this.#base.kernel.reportUnseenTraffic(event.addresses)
  }

  handleKernelChange(): void {
    this.#scheduleCheck()
  }

  handleRecordChange(): void {
    // A record matters only once it changes a route, which `handleKernelChange` reports.
  }

  handleTopologyChange(): void {
    this.#scheduleCheck()
  }

  handleConditionsChange(): void {
    this.#scheduleCheck()
  }

  flush(): void {
    this.#scheduleCheck()
  }

  #scheduleCheck(): void {
    this.#checkTimer.dueBy(Math.max(this.#context.now + checkDelayMs, this.#earliestWriteAt))
  }

  #writeIfOutdated(ports: readonly FlowtableDevice[]): void {
    const { config, now, startedAt } = this.#context
    const base = this.#base
    if (this.#isWriting || now < this.#earliestWriteAt) return this.#scheduleCheck()
    const flowtable = reasonToOffloadNothing(config, base)
      ? undefined
      : deriveFlowtable(config, base, ports)
    const premises = [
      base.ipam.containers,
      base.featureViews.enforcedPolicy?.(),
      this.#hostRulesRevision,
    ]
    const last = this.#lastWrite
    const isCurrent =
      last &&
      now < last.expiresAt &&
      last.premises.every((each, at) => each === premises[at]) &&
      isDeepEqual(last.flowtable, flowtable)
    if (isCurrent) return this.#checkTimer.dueBy(last.expiresAt)
    const expiresAt = now + Math.min(lifetimeMs.max, Math.max(lifetimeMs.min, now - startedAt))
    this.#lastWrite = { flowtable, premises, expiresAt }
    this.#isWriting = true
    this.#earliestWriteAt = now + writeIntervalMsMin
    this.#context.emitToFeatures({ type: 'write-flowtable', flowtable })
  }

  #handleHostRulesChange(): void {
    this.#hostRulesRevision += 1
    this.#scheduleCheck()
  }

  #handleWritten(): void {
    this.#isWriting = false
    this.#failures = 0
    this.#error = undefined
    this.#trafficTimer.dueIn(trafficReadIntervalMs)
    this.#scheduleCheck()
  }

  #handleLost(error: string | undefined): void {
    this.#isWriting = false
    this.#lastWrite = undefined
    if (error !== undefined) {
      if (error !== this.#error) this.#context.note({ code: 'fast-path-unavailable', error })
      this.#error = error
      this.#failures += 1
      this.#earliestWriteAt = this.#context.now + backoffMs(retryBackoff, this.#failures)
    }
    this.#scheduleCheck()
  }

  /** The watch for broken paths counts packets in chains that a flow skips, so it must be told of the flows. */
  #readTraffic(): void {
    if (!this.#lastWrite?.flowtable) return
    this.#context.emitToFeatures({ type: 'read-busy-subnets' })
    this.#trafficTimer.dueIn(trafficReadIntervalMs)
  }
}
