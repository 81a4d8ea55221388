/** The hooks through which a feature extends the daemon, and the loading of enabled features. */

import { type FeatureWithNftTables, listOwnNftTables } from '../adapters/firewall/own-tables.ts'
import type { RunFiles } from '../adapters/host/run-files.ts'
import type { FeatureApi } from '../api/feature.ts'
import type { FeatureWithModules } from '../cli/doctor/check.ts'
import type { Config } from '../config/derived.ts'
import type { SettingFields, SettingValuesOf } from '../config/field.ts'
import type { FeatureWithFirewallNeeds } from '../config/firewall-needs.ts'
import type { FeatureSettings } from '../config/schema.ts'
import type {
  FeatureStateMachineFactory,
  ProblemDetector,
} from '../core/agent/feature-state-machine.ts'
import type { NftTableDefinition } from '../core/kernel/tables/table.ts'
import type { FeatureMessageCodes, LogNoteFormatter } from '../messages/catalogue.ts'
import { buildMessageCatalogue } from '../messages/catalogue.ts'
import type { AgentHooks } from './hooks.ts'

export interface DaemonFeature<FeatureFields extends SettingFields = Record<never, never>>
  extends FeatureSettings<FeatureFields>,
    FeatureMessageCodes,
    FeatureWithModules,
    FeatureWithFirewallNeeds,
    FeatureWithNftTables {
  /**
   * Whether the feature is enabled. The `stateMachine` and `agent` hooks below are called only if it is. If absent, the feature
   * is always enabled.
   */
  isEnabled?(config: Config & SettingValuesOf<FeatureFields>): boolean
  readonly checkWhileOff?: ProblemDetector
  /** Files that outlive the agent. They are removed while the feature is off, and by `starling down`. */
  runFiles?(config: Config): RunFiles
  /** Loads the feature's decision logic, which runs in the core. */
  stateMachine?(
    config: SettingValuesOf<FeatureFields>,
  ): Promise<{ readonly createStateMachine: FeatureStateMachineFactory }>
  /** Loads the feature's I/O code. */
  agent?(): Promise<AgentHooks<FeatureFields>>
  /**
   * Loads the feature's API handlers. They are loaded even if the feature is disabled, so that a client that calls
   * them gets an explanatory error.
   */
  api?(): Promise<FeatureApi>
}

export interface LoadedFeatures {
  readonly stateMachines: readonly FeatureStateMachineFactory[]
  readonly offChecks: readonly ProblemDetector[]
  readonly unusedFiles: readonly RunFiles[]
  readonly hooks: readonly AgentHooks[]
  readonly apis: readonly FeatureApi[]
  readonly ownTables: readonly NftTableDefinition[]
  readonly all: readonly (FeatureWithFirewallNeeds & FeatureWithModules)[]
  readonly describe: LogNoteFormatter
}

export async function loadFeatures(
  features: readonly DaemonFeature[],
  config: Config,
): Promise<LoadedFeatures> {
  const on = features.filter((feature) => feature.isEnabled?.(config) ?? true)
  const off = features.filter((feature) => !on.includes(feature))
  const modules = await Promise.all(on.flatMap((feature) => feature.stateMachine?.(config) ?? []))
  return {
    stateMachines: modules.map(({ createStateMachine }) => createStateMachine),
    offChecks: off.flatMap(({ checkWhileOff }) => checkWhileOff ?? []),
    unusedFiles: off.flatMap(({ runFiles }) => runFiles?.(config) ?? []),
    hooks: await Promise.all(on.flatMap((feature) => feature.agent?.() ?? [])),
    apis: await Promise.all(features.flatMap((feature) => feature.api?.() ?? [])),
    ownTables: listOwnNftTables(features),
    all: features,
    describe: buildMessageCatalogue(features).describe,
  }
}
