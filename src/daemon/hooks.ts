/** The hooks that the daemon calls on each feature, and the context that it passes to them. */

import type { Log } from '../adapters/telemetry/log.ts'
import type { FeatureGrpcService } from '../api/service.ts'
import type { Config } from '../config/derived.ts'
import type { SettingFields, SettingValuesOf } from '../config/field.ts'
import type { EffectiveSetting, LoadedConfig } from '../config/source.ts'
import type { NftTableDefinition } from '../core/kernel/tables/table.ts'
import type { CoreConfig } from '../core/vocabulary/config.ts'
import type { AgentEvent, ProblemReport } from '../core/vocabulary/event.ts'
import type { LogNoteFormatter } from '../messages/catalogue.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { Clock } from '../ports/clock.ts'
import type { Discovery, DiscoveryOptions } from '../ports/discovery.ts'
import type { DurationHistogram } from '../ports/durations.ts'
import type { FeatureEffectSource } from '../ports/feature-effects.ts'
import type { FlowTraceHook } from '../ports/host-inspector.ts'
import type { Kernel } from '../ports/kernel.ts'
import type { LinkCache } from '../ports/links.ts'
import type { ClosableListener } from '../ports/listener.ts'
import type { ApisOfferedByFeatures } from '../ports/offers.ts'
import type { PeerRpc } from '../ports/peer-rpc.ts'
import type { TimestampedLogNote } from '../ports/telemetry.ts'
import type { TrafficCounters } from '../ports/traffic.ts'
import type * as api from '../wire/proto/starling.ts'

/** The exports of a feature's `agent.ts`, in the order in which the daemon uses them. */
export interface AgentHooks<FeatureFields extends SettingFields = Record<never, never>> {
  /**
   * Runs before the final settings are loaded, and may supply some of them. If it returns an exit code or signal, the
   * agent does not start.
   */
  prepare?(
    loaded: LoadedConfig,
    stop: AbortSignal,
    ownTables: readonly NftTableDefinition[],
  ): Promise<AgentExitCodeOrSignal | undefined>
  /** Tells the core about sources of peers other than the seeds. */
  readonly coreConfigOverrides?: Pick<CoreConfig, 'isDiscoveryEnabled' | 'hasInventory'>
  createDiscovery?(options: DiscoveryOptions): Discovery
  createGrpcService?(
    context: Pick<DaemonContext<FeatureFields>, 'config' | 'agentControl' | 'peerRpc'>,
  ): FeatureGrpcService
  /** Opens listeners. Runs before the agent changes the host, so that a port conflict aborts start-up early. */
  listen?(context: DaemonContext<FeatureFields>): Promise<RunningFeature | undefined>
  start?(context: DaemonContext<FeatureFields>): Promise<RunningFeature | undefined>
  /** Contributes the feature's steps to `starling explain`. */
  readonly traceFlow?: FlowTraceHook
  readonly metrics?: readonly FeatureMetric[]
}

export interface FeatureMetric {
  readonly name: string
  readonly type: 'gauge' | 'counter'
  /** For each label, its possible values, or a description if there are too many to list. */
  readonly labels: Readonly<Record<string, readonly string[] | string>>
  readonly help: string
  /** Reads the metric's current samples. Never rejects. */
  read(offers: ApisOfferedByFeatures): Promise<readonly MetricSample[]>
}

export interface MetricSample {
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
}

/** An exit code, or the signal that stopped the agent. */
export type AgentExitCodeOrSignal = number | NodeJS.Signals

export interface RunningFeature extends ClosableListener {
  /** Finishes pending requests. Called before `close`, while the core is still running. */
  drain?(): Promise<void>
}

export interface DaemonContext<FeatureFields extends SettingFields = Record<never, never>> {
  readonly config: Config & SettingValuesOf<FeatureFields>
  readonly settings: readonly EffectiveSetting[]
  readonly clock: Clock
  readonly log: Log
  readonly bootId: string
  readonly agentControl: AgentControl
  readonly effects: FeatureEffectSource
  readonly peerRpc: PeerRpc
  readonly kernel: Pick<Kernel, 'probeNeighbours'> & LinkCache
  readonly traffic: TrafficCounters
  /** A histogram of how long route writes took. */
  readonly routeWriteDurations: DurationHistogram
  readonly offers: ApisOfferedByFeatures
  /** Every table that an agent can write, also those of the features that are off. */
  readonly ownTables: readonly NftTableDefinition[]
  /** The metrics of all features that are on. */
  readonly metrics: readonly FeatureMetric[]
  readonly describe: LogNoteFormatter
  deliver(event: AgentEvent): void
  reportProblem(report: ProblemReport): void
  /** The wall-clock time, as used for lease timestamps. */
  wallMs(): number
  /** How long the current request to the kernel has been waiting for a reply. Undefined once the agent has stopped. */
  kernelWaitMs(): number | undefined
  recentNotes(count: number): readonly TimestampedLogNote[]
  listMissingPrivileges(): Promise<readonly api.MissingPrivilegeInfo[]>
}
