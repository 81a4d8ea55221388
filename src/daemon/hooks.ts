/** The hooks that the daemon calls on each feature, and the context that it passes to them. */

import type { Log } from '../adapters/telemetry/log.ts'
import type { FeatureService } from '../api/service.ts'
import type { Config } from '../config/derived.ts'
import type { Fields, ValuesOf } from '../config/field.ts'
import type { EffectiveSetting, LoadedConfig } from '../config/source.ts'
import type { CoreConfig } from '../core/config.ts'
import type { Event, ProblemReport } from '../core/event.ts'
import type { Address } from '../core/ip/address.ts'
import type { Describe } from '../messages/catalogue.ts'
import type { Clock } from '../ports/clock.ts'
import type { Discovery, DiscoveryOptions } from '../ports/discovery.ts'
import type { Durations } from '../ports/durations.ts'
import type { FeatureEffectSource } from '../ports/feature-effects.ts'
import type { FlowJudge } from '../ports/inspection.ts'
import type { Kernel } from '../ports/kernel.ts'
import type { LinkMirror } from '../ports/links.ts'
import type { Listener } from '../ports/listener.ts'
import type { Offers } from '../ports/offers.ts'
import type { Operator } from '../ports/operator.ts'
import type { Remote } from '../ports/remote.ts'
import type { Noted } from '../ports/telemetry.ts'
import type { Traffic } from '../ports/traffic.ts'
import type * as api from '../wire/proto/starling.ts'

/** The exports of a feature's `agent.ts`, in the order in which the daemon uses them. */
export interface AgentHooks<Own extends Fields = Record<never, never>> {
  /** Runs before the settings are loaded for the last time. Returning an outcome aborts start-up. */
  prepare?(loaded: LoadedConfig, stop: AbortSignal): Promise<Outcome | undefined>
  /** Tells the core about sources of peers other than the seeds. */
  readonly core?: Pick<CoreConfig, 'discovers' | 'hasInventory'>
  discovery?(options: DiscoveryOptions): Discovery
  service?(context: Pick<DaemonContext<Own>, 'config' | 'operator' | 'remote'>): FeatureService
  /** Opens listeners. Runs before the agent changes the host, so that a port conflict aborts start-up early. */
  listen?(context: DaemonContext<Own>): Promise<Running | undefined>
  start?(context: DaemonContext<Own>): Promise<Running | undefined>
  /** Contributes the feature's steps to `starling explain`. */
  readonly explain?: FlowJudge
  readonly metrics?: readonly FeatureMetric[]
}

export interface FeatureMetric {
  readonly name: string
  readonly type: 'gauge' | 'counter'
  /** All values of each label, or a description if there are too many. */
  readonly labels: Readonly<Record<string, readonly string[] | string>>
  readonly help: string
  /** Never rejects. */
  read(offers: Offers): Promise<readonly Sample[]>
}

export interface Sample {
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
}

/** An exit code, or the signal that stopped the agent. */
export type Outcome = number | NodeJS.Signals

export interface Running extends Listener {
  /** Finishes pending requests. Called before `close`, while the core is still running. */
  drain?(): Promise<void>
}

export interface DaemonContext<Own extends Fields = Record<never, never>> {
  readonly config: Config & ValuesOf<Own>
  readonly settings: readonly EffectiveSetting[]
  readonly clock: Clock
  readonly log: Log
  readonly bootId: string
  readonly operator: Operator
  readonly effects: FeatureEffectSource
  readonly remote: Remote
  readonly kernel: Pick<Kernel, 'probeNeighbours'> & LinkMirror
  readonly traffic: Traffic
  /** A histogram of how long route writes took. */
  readonly applied: Durations
  readonly offers: Offers
  /** The metrics of all features that are on. */
  readonly metrics: readonly FeatureMetric[]
  readonly describe: Describe
  deliver(event: Event): void
  reportProblem(report: ProblemReport): void
  /** The wall-clock time, as used for lease timestamps. */
  wallMs(): number
  /** The age of the pending kernel request. Undefined once the agent has stopped. */
  kernelWaitMs(): number | undefined
  recent(count: number): readonly Noted[]
  inabilities(): Promise<readonly api.InabilityMessage[]>
  explain(address: Address): Promise<api.ExplainResponse>
}
